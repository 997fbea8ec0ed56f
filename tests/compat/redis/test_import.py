"""`gossipcar import redis://…` from a real Redis into real nodes."""

import json
import select
import socket
import subprocess
from contextlib import contextmanager

import pytest
import redis

from tests.support.authority import Authority
from tests.support.commands import COMMAND, run_command
from tests.support.messages import Like
from tests.support.nodes import RunningNode, wait_until
from tests.support.ports import free_ports
from tests.support.programs import program, redis_server, server_process


@pytest.fixture(scope="module")
def port():
    with redis_server() as port:
        yield port


@pytest.fixture
def source(port):
    """A client of the emptied Redis, whose URL is `url`."""
    with redis.Redis("127.0.0.1", port) as client:
        client.flushall()
        client.config_resetstat()
        yield client


@pytest.fixture
def url(port):
    return f"redis://127.0.0.1:{port}"


@contextmanager
def special_server(folder, *options, port_option="--port"):
    """Runs a Redis with these options, and yields its port."""
    (port,) = free_ports(1)
    (folder / "redis.conf").write_text(f'bind 127.0.0.1\nsave ""\nport 0\ndir {folder}\n')
    with server_process([program("redis-server"), str(folder / "redis.conf"), port_option, str(port), *options], port):
        yield port


def at(node, db=0):
    return redis.Redis("127.0.0.1", node.redis_port, db)


def run_import(node, *arguments):
    status, output, errors = run_command(node.url, "import", *arguments)
    return status, output.decode(), errors


def write_each_kind(port):
    for db in (0, 15):
        with redis.Redis("127.0.0.1", port, db) as client:
            for name in ("lasting", "expiring"):
                client.set(f"{name}/é", bytes(range(256)))
                client.set(f"{name}/empty", "")
                client.set(f"{name}/number", -7)
                client.hset(f"{name}/hash", mapping={b"\xf6": b"\xf5\xf7", "empty": "", "n": 1})
                client.sadd(f"{name}/set", "")
                client.zadd(f"{name}/zset", {"": "-inf", b"\xf6": 0.1, "b": 1e17, "a": 1e17})
            for key in client.keys("expiring/*"):
                client.expire(key, 3600)
            client.set("far", "x", px=2**60)


@pytest.mark.parametrize("policy", ["volatile-lru", "allkeys-lru"])
def test_imported_keys_equal_those_that_a_redis_client_writes(source, port, url, policy):
    flags = ("--redis-port=0", f"--eviction-policy={policy}")
    with RunningNode(*flags) as imported, RunningNode(*flags) as written:
        write_each_kind(port)
        write_each_kind(written.redis_port)
        assert run_import(imported, url) == (0, "imported 26 keys\n", "")
        ours, theirs = (run_command(node.url, "export")[1].splitlines() for node in (imported, written))
        for record, expected in zip(map(json.loads, ours), map(json.loads, theirs), strict=True):
            assert record.pop("expiry", 0) == pytest.approx(expected.pop("expiry", 0), abs=300e6)
            assert record == expected
        assert imported.stats()["cacheEntries"] == ("26" if policy == "allkeys-lru" else "0")  # all kinds are small
        assert at(imported, db=15).incr("expiring/number") == -6
        at(imported).flushall()
        assert run_command(imported.url, "keys") == (0, b"", "")


def test_sessions_reach_all_nodes_and_a_second_run_undoes_no_logout(source, url, nodes, is_full_run):
    count = 150_000 if is_full_run else 1_500
    with source.pipeline(transaction=False) as pipeline:
        for number in range(count):
            pipeline.set(f"session/{number}", b"\x80" * 200, ex=3600)
        pipeline.sadd("online", *range(3000)).hset("names", mapping={n: n for n in range(3000)})
        pipeline.zadd("ranking", {n: n % 70 / 7 for n in range(3000)}).execute()
    source.config_resetstat()
    assert run_import(nodes[0], url) == (0, f"imported {count + 3:,} keys\n", "")
    sent = {name.removeprefix("cmdstat_") for name in source.info("commandstats")} - {"config|resetstat"}
    of_collections = {"scard", "sscan", "hlen", "hscan", "zcard", "zscan", "memory|usage"}
    assert sent == {"info", "scan", "type", "pttl", "strlen", "get", *of_collections}
    for node in nodes:
        assert at(node).dbsize() == count + 3
        assert 3000 < at(node).ttl("session/0") <= 3600
        assert at(node).smembers("online") == source.smembers("online")
        assert at(node).hgetall("names") == source.hgetall("names")
        assert at(node).zrange("ranking", 0, -1, withscores=True) == source.zrange("ranking", 0, -1, withscores=True)

    at(nodes[1]).delete("session/1")
    at(nodes[2]).set("session/2", "newer", ex=3600)
    source.set("session/late", "straggler", ex=3600)
    report = f"imported 1 key; {count + 3:,} existed or had been deleted\n"
    assert run_import(nodes[0], url, "--skip-existing") == (0, report, "")
    expected = [None, b"newer", b"straggler"]
    wait_until(lambda: all(at(node).mget("session/1", "session/2", "session/late") == expected for node in nodes))


def test_small_set_that_once_was_large_is_imported(tmp_path):
    with special_server(tmp_path) as port, RunningNode("--max-value-bytes=10000") as node:
        source = redis.Redis("127.0.0.1", port)
        source.sadd("online", *(f"user{number}" for number in range(30_000)))
        source.srem("online", *(f"user{number}" for number in range(10, 30_000)))
        assert source.memory_usage("online") > 30_000, "Redis keeps a large table"
        assert run_import(node, f"redis://127.0.0.1:{port}") == (0, "imported 1 key\n", "")
        assert node.get("online").count(b"user") == 10


def test_keys_that_the_map_cannot_take_are_reported_and_not_read(tmp_path):
    with special_server(tmp_path, "--databases", "17") as port, RunningNode("--max-value-bytes=1000") as node:
        source = redis.Redis("127.0.0.1", port)
        source.mset({"": 1, b"\xff\x1b": 1, "db1:a": 1, "k" * 70_000: 1, "large": "x" * 1001})
        source.hset("few fields", "f", "x" * 100_000)
        source.sadd("many members", *range(1000))
        for number in range(4):
            source.lpush(f"queue{number}", 1)
        redis.Redis("127.0.0.1", port, 16).set("high", 1)
        redis.Redis("127.0.0.1", port, 1).set("", "x" * 1000)
        status, output, errors = run_import(node, f"redis://127.0.0.1:{port}")
        calls = source.info("commandstats")
    assert (status, errors) == (1, "gossipcar: 12 keys could not be imported\n")
    first, *lines = output.splitlines()
    report = dict(zip(lines[::2], lines[1::2], strict=True))
    assert first == "imported 1 key"
    lists = report.pop(
        "skipped 4 keys of type list: only strings, hashes, sets and sorted sets are supported; keep them on Redis"
    )
    assert lists.count("'queue") == 3
    (too_large,) = [
        line for line in report if line == Like("skipped 3 keys ... MAX_VALUE_BYTES ... --skip-existing ...")
    ]
    large = report.pop(too_large)
    assert sorted(large.strip().split(", ")) == ["'few fields'", "'large'", "'many members'"]
    assert {keys: line for line, keys in report.items()} == {
        "  ''": Like("skipped 1 key ... empty ..."),
        r"  '\xff\x1b'": Like("skipped 1 key ... not UTF-8 ..."),
        f"  '{'k' * 40}'...": Like("skipped 1 key ... 65,535 bytes ..."),
        "  'db1:a'": Like("skipped 1 key ... db1: to db15: ..."),
        "  'high' (db 16)": Like("skipped 1 key ... databases 0 to 15 ..."),
    }
    assert calls["cmdstat_get"]["calls"] == 1
    assert not {"cmdstat_hgetall", "cmdstat_smembers", "cmdstat_sscan"} & calls.keys()


@pytest.mark.parametrize(
    ("rights", "path", "status", "message"),
    [
        ("~* +@read +select +info", "", 0, "imported 3 keys\n"),
        ("~* +@read +select -memory", "", 0, "imported 3 keys\n"),
        ("~* +@read +select", "/2", 0, "imported 1 key\n"),
        ("~* +@read", "/0", 0, "imported 2 keys\n"),
        ("~* +@read", "", 4, "+@read +select"),
        ("~* +@read +info", "", 4, "refused SELECT 2: NOPERM"),
        ("~* +@read +select -scan", "", 4, "refused SCAN: NOPERM"),
        ("~a +@read +select", "", 1, "skipped 2 keys: the user may not"),
        ("~* +@read +select", "/16", 4, "refused SELECT 16: ERR DB index is out of range (nothing was imported)"),
        ("~* +@read off", "", 4, "refused the user or the password"),
    ],
)
def test_user_needs_only_rights_to_read(source, port, node, rights, path, status, message):
    source.set("a", 1)
    source.hset("b", "f", "v")
    redis.Redis("127.0.0.1", port, 2).set("c", 1)
    source.execute_command("ACL SETUSER reader reset on >s3cret@/%41", *rights.split())
    actual, output, errors = run_import(node, f"redis://reader:s3cret@%2F%2541@127.0.0.1:{port}{path}")
    assert (actual, message in output + errors) == (status, True), output + errors
    assert "s3cret" not in output + errors


def test_tls_is_verified_unless_the_url_says_otherwise(node, tmp_path):
    authority = Authority(tmp_path)
    (certificate, key), ca = authority.issue(), authority.path("ca.crt")
    options = ("--tls-cert-file", certificate, "--tls-key-file", key, "--tls-ca-cert-file", ca, "--requirepass", "pw")
    with special_server(tmp_path, *options, port_option="--tls-port") as port:
        url = f"rediss://:pw@127.0.0.1:{port}?ssl_certfile={certificate}&ssl_keyfile={key}"
        assert "for a private CA, add ?ssl_ca_certs=FILE" in run_import(node, url)[2]
        assert "IP address mismatch" in run_import(node, f"{url}&ssl_ca_certs={ca}")[2]
        empty = (1, "imported 0 keys\n", "gossipcar: the server has no keys; check the URL\n")
        assert run_import(node, f"{url}&ssl_ca_certs={ca}&ssl_check_hostname=false") == empty
        assert run_import(node, f"{url}&ssl_cert_reqs=none") == empty
        assert "needs a password" in run_import(node, f"{url.replace(':pw@', '')}&ssl_cert_reqs=none")[2]
        assert "if it needs TLS, use rediss://" in run_import(node, f"redis://127.0.0.1:{port}")[2]


def test_sentinel_cluster_and_the_node_itself_are_refused(node, tmp_path):
    (bus_port,) = free_ports(1)
    for options, message in (
        (["--sentinel"], "can't read through Redis Sentinel"),
        (["--cluster-enabled", "yes", "--cluster-port", str(bus_port)], "can't read a Redis Cluster"),
    ):
        with special_server(tmp_path, *options) as port:
            for rights in ("+info", "-info"):
                redis.Redis("127.0.0.1", port).execute_command("ACL SETUSER default", rights)
                status, _, errors = run_import(node, f"redis://127.0.0.1:{port}")
                assert (status, message in errors) == (4, True), errors
    status, _, errors = run_import(node, f"redis://localhost:{node.redis_port}")
    assert (status, "Redis port of a Gossipcar node" in errors) == (2, True)


def test_source_that_closes_midway_leaves_what_was_imported(source, port, node):
    source.mset({f"key/{number}": "x" * 1000 for number in range(2000)})
    with socket.create_server(("127.0.0.1", 0)) as relay, socket.create_connection(("127.0.0.1", port)) as upstream:
        relay.settimeout(60)
        arguments = ["import", f"redis://127.0.0.1:{relay.getsockname()[1]}", f"--url={node.url}"]
        with subprocess.Popen([*COMMAND, *arguments], stderr=subprocess.PIPE, text=True) as command:
            with relay.accept()[0] as downstream:
                relayed = 0
                while relayed < 1_000_000:
                    for sender in select.select([upstream, downstream], [], [], 60)[0]:
                        data = sender.recv(65536)
                        assert data
                        (upstream if sender is downstream else downstream).sendall(data)
                        relayed += len(data)
            errors = command.communicate(timeout=60)[1]
    assert command.returncode == 3
    assert "has closed the connection (" in errors
    assert "--skip-existing" in errors
