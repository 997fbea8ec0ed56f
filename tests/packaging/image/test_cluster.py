"""Three containers on one network form a cluster, and lose no write when containers are replaced or disconnected.

All have one network alias, which resolves to all their addresses, like a headless Service. They are hardened as in the
manifest. Clients are inside the containers, like an application that shares a pod's loopback.
"""

import shlex
import time
from collections.abc import Iterator
from itertools import count

import pytest

from tests.packaging.image.engine import DNS_ADDRESS, Engine
from tests.support.dns_server import Dnsmasq
from tests.support.nodes import wait_until

START = (
    "docker run -d --read-only --cap-drop ALL --security-opt no-new-privileges --network pods --network-alias gossip "
    "--env SERVICE_DNS_NAME=gossip --env GOSSIP_INTERVAL=0.2"
)
READY = shlex.quote("import urllib.request as u; u.urlopen('http://127.0.0.1:46747/readyz', timeout=4)")


class Cluster:
    """Containers on one network."""

    def __init__(self, engine: Engine, image: str) -> None:
        self.engine, self._image = engine, image
        self._numbers = count(1)
        self.names: list[str] = []
        """The running containers."""

    def start(self, count: int = 1) -> None:
        """Start containers and wait until their nodes are ready."""
        names = [f"node-{next(self._numbers)}" for _ in range(count)]
        for name in names:
            self.engine.run(f"{START} --name {name} {self._image}")
        for name in names:
            is_ready = f"docker exec {name} python -c {READY}"
            wait_until(lambda: self.engine.attempt(is_ready).returncode == 0, 30, f"readiness of {name}")  # noqa: B023
        self.names += names

    def stop(self, name: str) -> None:
        """Stop a container, which must end by itself before Docker kills it after 10 s."""
        start = time.monotonic()
        self.engine.run(f"docker stop {name}")
        assert time.monotonic() - start < 9
        assert self.engine.run(f"docker inspect --format '{{{{.State.ExitCode}}}}' {name}") == "0\n"
        self.names.remove(name)

    def put(self, name: str, key: str) -> None:
        self.engine.run(f"docker exec {name} python /app/gossipcar.py put {key} value")

    def keys(self, name: str) -> set[str]:
        return set(self.engine.run(f"docker exec {name} python /app/gossipcar.py keys").splitlines())

    def wait_for(self, *keys: str) -> None:
        """Wait until all containers have these keys."""
        for name in self.names:
            wait_until(lambda: {*keys} <= self.keys(name), 30, f"{keys} at {name}")  # noqa: B023


@pytest.fixture(scope="module")
def cluster(engine: Engine, image: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three containers; each test leaves three."""
    with Dnsmasq(tmp_path_factory.mktemp("dns"), engine.inside, (DNS_ADDRESS,), 53) as dns:
        dns.run("address=/#/")  # the engine knows all names that exist
        engine.run("docker network create pods")
        cluster = Cluster(engine, image)
        cluster.start(3)
        yield cluster
        engine.run("docker rm -f $(docker ps -aq)")


def test_writes_reach_all_containers(cluster: Cluster) -> None:
    for name in cluster.names:
        cluster.put(name, f"from-{name}")
    cluster.wait_for(*(f"from-{name}" for name in cluster.names))


def test_stopped_container_leaves_its_last_write(cluster: Cluster) -> None:
    cluster.put(cluster.names[0], "last")
    cluster.stop(cluster.names[0])
    cluster.wait_for("last")
    cluster.start()
    cluster.wait_for("last")


def test_disconnected_container_accepts_writes_and_converges_later(cluster: Cluster) -> None:
    alone, *others = cluster.names
    cluster.engine.run(f"docker network disconnect pods {alone}")
    cluster.put(alone, "inside")
    cluster.put(others[0], "outside")
    assert "outside" not in cluster.keys(alone)
    assert not any("inside" in cluster.keys(name) for name in others)
    cluster.engine.run(f"docker network connect --alias gossip pods {alone}")
    cluster.wait_for("inside", "outside")


def test_rolling_update_loses_no_write(cluster: Cluster) -> None:
    before = [*cluster.names]
    for old in before:
        cluster.start()
        cluster.put(old, f"of-{old}")
        cluster.stop(old)
    assert len(cluster.names) == 3
    cluster.wait_for(*(f"of-{old}" for old in before))
