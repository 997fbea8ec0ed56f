"""A managed key has the file's value again when a write or a renewal expires, but not after a delete."""

import json
import re

import pytest

from gossip.clock import MICROS
from gossip.keyspace.attributes import make_attributes
from tests.support.fakes import text_of
from tests.unit.frontends.http.api import Api
from tests.unit.keyspace.protocols import OK, PROTOCOLS, client_of
from tests.unit.seeds.pods import A, B


@pytest.mark.parametrize("has_changed", [False, True], ids=["first file", "changed file"])
def test_file_s_value_returns_in_each_pod_without_a_sync(cluster, three, has_changed):
    file = B if has_changed else A
    for pod in three:
        pod.mount(file)
    cluster.step()
    three[0].api.put("/map/flags/beta?ttl=60", b"kill")
    three[0].api.put("/map/flags/extra?ttl=60", b"on")
    cluster.step()
    assert cluster.flags == file | {"flags/beta": "kill", "flags/extra": "on"}
    cluster.wait(60)
    for pod in three:
        pod.store.remove_expired()
        cluster.step([pod])
    assert cluster.flags == file
    assert ("changed by hand" in three[1].report("notes")[0], three[1].gauge) == (False, 0)


@pytest.mark.parametrize("before", ["/map/flags/beta", "/map/flags/beta?ttl=60"])
def test_deleted_key_stays_deleted_for_days(cluster, three, before):
    three[0].api.put(before, b"kill")
    three[0].api.delete("/map/flags/beta")
    for seconds in (1, 120, 3 * 86400):
        cluster.wait(seconds)
        for pod in three:
            pod.store.remove_expired()
        cluster.step()
        assert cluster.flags == {"flags/limit": "low", "flags/old": "on"}


@pytest.mark.parametrize(("method", "value"), [("PUT", "kill"), ("DELETE", None)])
def test_expiry_in_a_cut_off_pod_undoes_no_later_decision(cluster, three, method, value):
    three[0].api.put("/map/flags/beta?ttl=60", b"for a minute")
    cluster.step()
    three[1].api.request(method, "/map/flags/beta", value and value.encode())
    cluster.wait(60)
    cluster.step(three[:1])
    assert three[0].flags == A
    cluster.step()
    assert cluster.flags.get("flags/beta") == value


def test_file_s_value_returns_after_the_eviction_of_a_redis_client_s_value(cluster):
    pod = cluster.start(A)
    pod.store.write(b"flags/beta", b"kill", make_attributes(cluster.now + 10**9, evictable=True))
    cluster.step()
    assert pod.flags["flags/beta"] == "kill"
    pod.store.flush_cache()
    pod.store.remove_expired()
    cluster.step()
    assert pod.flags == A


def test_returned_value_is_modified_for_a_cache_and_is_no_replication_lag(cluster):
    pod = cluster.start(A)
    pod.api.put("/map/flags/beta?ttl=60", b"kill")
    date = dict(pod.api.get("/map/flags/beta").headers)["Last-Modified"]
    assert pod.api.get("/map/flags/beta", If_Modified_Since=date).status == 304
    cluster.wait(60)
    cluster.step()
    response = pod.api.get("/map/flags/beta", If_Modified_Since=date)
    assert (response.status, b"".join(response.body), pod.store.replication_lag.total_micros) == (200, b"on", 0)


@pytest.mark.parametrize("value", ["on", "-007", "-7"])
def test_returned_value_is_no_counter(cluster, value):
    pod = cluster.start({"flags/a": value})
    pod.api.put("/map/flags/a?ttl=1", b"kill")
    cluster.step()
    assert json.loads(text_of(pod.api.post("/export", b""))) == {"key": "flags/a", "value": value}
    assert pod.api.post("/renew?k=flags/a&ttl=60").status == 204


@pytest.mark.parametrize(("value", "is_counter"), [("-007", False), ("-0", False), ("-x", False), ("-70", True)])
def test_returned_value_that_0_15_has_exported_as_a_counter_is_imported_unchanged(value, is_counter):
    api, record = Api(), {"key": "flags/a", "value": value}
    assert api.post("/import", json.dumps(record | {"counter": True}).encode()).status == 200
    assert json.loads(text_of(api.post("/export", b""))) == record | ({"counter": True} if is_counter else {})


def seconds_left(cluster, key=b"flags/beta"):
    """Returns the key's TTL in each pod; None for a value without one."""
    expiries = [pod.store.get(key).expires_at for pod in cluster.pods]
    return [(expiry - cluster.now) // MICROS if expiry else None for expiry in expiries]


def change_file(cluster, file):
    for pod in cluster.pods:
        pod.mount(file)
    cluster.step()


@pytest.mark.parametrize("protocol", PROTOCOLS)
@pytest.mark.parametrize("file", [A, B], ids=["first file", "changed file"])
def test_renewal_lasts_and_the_file_s_value_outlasts_it(cluster, three, protocol, file):
    change_file(cluster, file)
    with client_of(protocol, three[0].api) as client:
        assert client.expire(b"flags/beta", 60) == OK
    cluster.step()
    assert seconds_left(cluster) == [57] * 3
    assert re.search(r"changed by hand: 'flags/beta' \(.*, renewed since\)", three[1].report("notes")[0])
    cluster.wait(60)
    for pod in three:
        pod.store.remove_expired()
        cluster.step([pod])
    assert (cluster.flags, seconds_left(cluster)) == (file, [None] * 3)


def test_renewal_outlasts_the_expiry_in_the_file(cluster):
    pod = cluster.start({"flags/beta": {"value": "on", "expiry": Api().wall.now + 30 * MICROS}})
    assert pod.api.post("/renew?k=flags/beta&ttl=600").status == 204
    for seconds, left in ((0, 599), (60, 538)):
        cluster.wait(seconds)
        cluster.step()
        assert seconds_left(cluster) == [left]


def test_changed_file_undoes_a_renewal(cluster, three):
    three[0].api.post("/renew?k=flags/limit&ttl=60")
    cluster.step()
    change_file(cluster, B)
    assert (cluster.flags, seconds_left(cluster, b"flags/limit")) == (B, [None] * 3)


@pytest.mark.parametrize("file", [A, B], ids=["first file", "changed file"])
def test_end_of_a_renewal_in_a_cut_off_pod_undoes_no_later_put(cluster, three, file):
    change_file(cluster, file)
    three[0].api.post("/renew?k=flags/beta&ttl=60")
    cluster.step()
    three[1].api.put("/map/flags/beta", b"kill")
    cluster.wait(60)
    cluster.step(three[:1])
    assert three[0].flags == file
    cluster.step()
    assert cluster.flags["flags/beta"] == "kill"
