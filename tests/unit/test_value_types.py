"""Each row of `VALUE_TYPES` reaches each place that handles values. A new type needs a sample here."""

import json

import pytest

from gossip.cli.redis_import.source_types import SOURCE_TYPES
from gossip.frontends.http.openapi import VALUE_TYPE
from gossip.store.entries.value_types import COLLECTION_TYPES, VALUE_TYPES
from tests.support.nodes import ROOT
from tests.unit.frontends.memcached.serving import replies_to
from tests.unit.frontends.redis.serving import serving

SAMPLES = {
    "hash": ("HSET k b 1 a 2", {"b": "1", "a": "2"}),
    "set": ("SADD k b a", ["b", "a"]),
    "zset": ("ZADD k inf a 0.1 b", [["b", 0.1], ["a", "Infinity"]]),
}
"""For each type of collection, a command that writes the key `k`, and the JSON of its value."""

each_collection = pytest.mark.parametrize("value_type", COLLECTION_TYPES, ids=lambda each: each.name)


def write_sample(client, value_type):
    assert client.ask(*SAMPLES[value_type.name][0].split()) == 2


def test_import_from_redis_has_a_row_for_each_type():
    assert [row.value_type for row in SOURCE_TYPES.values()] == [*VALUE_TYPES]


@each_collection
def test_commands_of_the_import_rebuild_the_stored_value(value_type):
    row = SOURCE_TYPES[value_type.name]
    with serving() as redis, redis.client() as client:
        write_sample(client, value_type)
        assert client.ask(row.length_command, "k") == 2
        for strings in client.ask(row.read_command, "k", *row.read_options), client.ask(row.page_command, "k", 0)[1]:
            assert row.join_pages([row.encode_page(strings)] * 2).encoded == redis.store.get(b"k").value


@each_collection
def test_each_port_knows_the_type_after_export_and_import(value_type):
    with serving() as source, source.client() as client:
        write_sample(client, value_type)
        records = b"".join(source.api.request("POST", "/export", b"").body)
    with serving() as target, target.client() as client:
        assert target.api.request("POST", "/import", records).status == 200
        assert client.ask("TYPE", "k") == f"+{value_type.name}"
        assert client.ask("GET", "k").startswith("-WRONGTYPE ")
        response = target.api.get("/map/k")
        assert dict(response.headers)["Gossip-Type"] == value_type.name
        assert json.loads(b"".join(response.body)) == SAMPLES[value_type.name][1]
        assert target.api.put("/map/k", b"x", content_type=value_type.content_type.decode()).status == 422
        assert replies_to([b"get k\r\n"], api=target.api) == b"END\r\n"


@each_collection
def test_openapi_and_the_manual_name_the_type(value_type):
    def page(name):
        return " ".join((ROOT / "docs" / name).read_text().split())

    assert f"`{value_type.name}`" in VALUE_TYPE["description"]
    assert f"`{value_type.name}`" in page("reference/http.md")
    assert f"`{value_type.content_type.decode()}`" in page("internals/protocol.md")
    assert value_type.plural in page("reference/redis.md")
    assert value_type.plural in page("use/moving-from-redis.md")
