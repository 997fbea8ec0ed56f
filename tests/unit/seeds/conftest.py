import pytest

from tests.unit.seeds.pods import A, Cluster


@pytest.fixture
def cluster(tmp_path):
    return Cluster(tmp_path)


@pytest.fixture
def three(cluster):
    pods = [cluster.start(A) for _ in range(3)]
    cluster.step()
    return pods
