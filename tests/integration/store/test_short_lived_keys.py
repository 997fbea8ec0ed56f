"""Keys that expire or are deleted don't fill the map."""

import pytest
import requests

from tests.support.cluster import cluster
from tests.support.nodes import wait_until

pytestmark = pytest.mark.cpu


def test_entries_follow_what_is_alive() -> None:
    with cluster([(), ()]) as nodes, requests.Session() as session:
        for number in range(500):
            target = f"{nodes[number % 2].url}/map?k={number}"
            assert session.put(f"{target}&ttl=1", data=b"v", timeout=5).status_code == 201
            if number % 5 == 0:
                assert session.put(f"{target}-deleted", data=b"v", timeout=5).status_code == 201
                assert session.delete(f"{target}-deleted", timeout=5).status_code == 204
        assert nodes[0].put("kept", b"v") == 201
        wait_until(lambda: [node.stats()["entries"] for node in nodes] == ["1", "1"], what="only one entry")
