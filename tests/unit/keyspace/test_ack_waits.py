"""A write of many keys reaches the peers in the same batches over each protocol."""

import json

import pytest

from tests.unit.frontends.redis.serving import serving
from tests.unit.keyspace.cluster import Cluster


def delete_over_http(api):
    response = api.delete("/keys?prefix=k&wait=all&timeout=30")
    assert (response.status, dict(response.headers)["Gossip-Confirmed"]) == (200, "1")
    return json.loads(b"".join(response.body))["deleted"]


def delete_over_redis(api):
    count = api.store.key_count
    with serving(api=api, wait="1") as redis, redis.client() as client:
        return client.ask("DEL", *(f"k{number}" for number in range(count)))


@pytest.mark.slow
@pytest.mark.parametrize("delete", [delete_over_http, delete_over_redis])
@pytest.mark.parametrize(("keys", "messages"), [(2000, [2000]), (2001, [150] * 13 + [51])])
def test_write_of_over_2000_keys_is_sent_in_batches(delete, keys, messages):
    cluster, sizes = Cluster(2), []
    for number in range(keys):
        cluster.write(b"k%d" % number, b"1")
    replicate = cluster.first.replicate
    cluster.first.replicate = lambda write: (sizes.append(len(write.keys)), replicate(write))
    assert delete(cluster.first) == keys
    assert (sizes, cluster.last.store.key_count) == (messages, 0)


@pytest.mark.slow
def test_each_batch_of_an_http_write_has_the_whole_timeout(process_clock):
    cluster = Cluster(2)
    for number in range(2001):
        cluster.write(b"k%d" % number, b"1")
    replicate = cluster.first.replicate

    def ack_after_half_a_second(write):
        process_clock.now += 0.5
        replicate(write)

    cluster.first.replicate = ack_after_half_a_second
    assert (cluster.first.delete("/keys?prefix=k&wait=all").status, cluster.last.store.key_count) == (200, 0)
