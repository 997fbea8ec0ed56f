"""INFO, as monitoring tools read it."""

import pytest

from gossip.frontends.redis.commands.info import render_info
from tests.unit.frontends.http.api import Api
from tests.unit.frontends.redis.serving import serving


def fields(reply):
    return dict(line.split(":", 1) for line in reply.decode().split("\r\n") if ":" in line)


def titles(reply):
    return [line[2:] for line in reply.decode().split("\r\n") if line.startswith("# ")]


def test_info_counts_keys_commands_and_connections():
    with serving() as redis, redis.client() as client, redis.client() as other:
        for command in ("SET a 1", "SET b 2 EX 10", "SET c 3 EX 30", "INCR n", "SET gone 4", "DEL gone", "SET db1 5"):
            client.ask(*command.split())
        other.ask("SELECT", "12")
        other.ask("SET", "a", "1")
        other.ask("SUBSCRIBE", "news")
        for command in ("GET a", "GET missing", "GET missing", "INCRBY a x", "NOSUCH"):
            client.ask(*command.split())
        info = fields(client.ask("INFO", "all"))
    expected = {
        "db0": "keys=5,expires=2,avg_ttl=20000",
        "db12": "keys=1,expires=0,avg_ttl=0",
        "total_connections_received": "2",
        "total_commands_processed": "15",
        "total_error_replies": "2",
        "keyspace_hits": "1",
        "keyspace_misses": "2",
        "pubsub_channels": "1",
        "maxmemory_human": "64.00M",
        "maxmemory_policy": "volatile-lru",
        "cmdstat_get": "calls=3,usec=0,usec_per_call=0.00,rejected_calls=0,failed_calls=0",
        "cmdstat_incrby": "calls=1,usec=0,usec_per_call=0.00,rejected_calls=0,failed_calls=1",
    }
    assert {name: info[name] for name in expected} == expected
    assert "db1" not in info
    assert "cmdstat_other" not in info


@pytest.mark.parametrize(("platform", "name"), [("linux", "Linux"), ("darwin", "Darwin"), ("win32", "Win32")])
def test_info_names_a_system_for_which_redisson_reads_lengths_of_8_bytes(platform, name, monkeypatch):
    services = Api().services
    monkeypatch.setattr("sys.platform", platform)
    assert fields(render_info(services, [b"server"]))["os"] == name


@pytest.mark.parametrize(("resident", "share"), [(8000, "12.50%"), (None, None)])
def test_info_has_the_maps_share_of_the_resident_memory_if_that_is_known(resident, share, monkeypatch):
    api = Api()
    api.store.put(b"k", bytes(999))
    monkeypatch.setattr("gossip.frontends.redis.commands.info.resident_bytes", lambda: resident)
    assert fields(render_info(api.services, [b"memory"])).get("used_memory_dataset_perc") == share


DEFAULT = ["Server", "Clients", "Memory", "Persistence", "Stats", "Replication", "CPU", "Cluster", "Keyspace"]


@pytest.mark.parametrize(
    ("arguments", "sections"),
    [
        ([], DEFAULT),
        ([b"default"], DEFAULT),
        ([b"ALL"], [*DEFAULT[:7], "Commandstats", *DEFAULT[7:]]),
        ([b"keyspace", b"Memory"], ["Memory", "Keyspace"]),
        ([b"no\xffsuch"], []),
    ],
)
def test_arguments_select_sections(arguments, sections):
    assert titles(render_info(Api().services, arguments)) == sections


def test_keyspace_of_a_large_map_is_estimated_from_a_sample(monkeypatch):
    api = Api()
    for number in range(1000):
        api.store.put(b"db1:%d" % number if number % 4 else b"%d" % number, b"value")
    monkeypatch.setattr("gossip.frontends.redis.commands.info.SAMPLE_ENTRIES", 200)
    read, get = [], api.store.get
    monkeypatch.setattr(api.store, "get", lambda key: read.append(key) or get(key))
    keyspace = fields(render_info(api.services, [b"keyspace"]))
    first, second = (int(keyspace[name].split(",")[0].removeprefix("keys=")) for name in ("db0", "db1"))
    assert first + second == 1000
    assert 125 < first < 375, "250 keys, estimated from a small sample"
    assert len(read) < 210
