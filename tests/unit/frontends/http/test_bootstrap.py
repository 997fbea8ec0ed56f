"""A request that depends on the map is refused if the node can't copy the map in time."""

import pytest

from gossip.sync import read_gate
from tests.unit.keyspace.cluster import Cluster


@pytest.mark.parametrize(
    ("method", "target", "headers"),
    [
        ("GET", "/map?k=key", {}),
        ("PUT", "/map?k=key", {"If_None_Match": "*"}),
        ("PUT", "/map/key", {"If_Match": '"1-0000000000000001"'}),
        ("DELETE", "/map?k=key", {"If_Match": "*"}),
        ("DELETE", "/map/key", {"If_None_Match": '"1-0000000000000001"'}),
        ("POST", "/renew?k=key&ttl=60", {}),
        ("POST", "/add?k=count&n=1", {}),
    ],
)
def test_request_that_depends_on_the_map_fails_before_the_bootstrap(method, target, headers, monkeypatch):
    monkeypatch.setattr(read_gate, "READ_WAIT_SECONDS", 0)
    api = Cluster(2, is_bootstrapped=False).first
    response = api.request(method, target, b"", **headers)
    assert (response.status, dict(response.headers)["Retry-After"], api.store.entries) == (503, "1", 0)
