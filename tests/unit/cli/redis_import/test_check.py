"""The verdict of `import --check`, for given facts about a Redis server."""

import random
import re

import pytest

from gossip.cli.redis_import.check import commands
from gossip.cli.redis_import.check.facts import KeyGroup, Kind, StoredGroup
from gossip.cli.redis_import.check.survey import parse_calls
from gossip.cli.redis_import.check.verdict import judge
from gossip.cli.redis_import.keys import Key, Obstacle
from gossip.config.settings import load_settings
from gossip.frontends.redis.command_table import COMMANDS
from gossip.frontends.redis.commands.unsupported import UNSUPPORTED
from gossip.store.entries.value_types import SORTED_SET, STRING
from tests.support.messages import Like
from tests.unit.cli.redis_import.facts import about, server

FITS = (0, "fits with these settings")


def outcome(facts, **environ):
    verdict = judge(facts, load_settings({}, environ))
    return verdict.status, verdict.summary


def test_session_store_fits_and_the_report_names_the_settings():
    verdict = judge(server(), load_settings({}, {"MAX_STORE_BYTES": "1Mi"}))
    assert [*map(str, verdict.findings), verdict.summary] == [
        "ok       settings: MAX_STORE_BYTES=1Mi, MAX_VALUE_BYTES=1Mi (default), EVICTION_POLICY=volatile-lru (default)",
        Like("ok       commands: none that Gossipcar lacks ... (3 days ago) ..."),
        Like("ok       writes: under 1 per second, ... (3 days ago): ... 7m of CPU ..."),
        "ok       size: 318,000 bytes in 1,000 keys, 30% of the map",
        Like("ok       eviction: ... keys without a prefix, ..."),
        "ok       TTLs: all keys have one",
        "fits with these settings",
    ]


def test_commands_are_judged_by_the_tables_of_the_redis_port():
    assert [name for name in COMMANDS if commands.refusal(name.decode().lower())] == []
    passed = {name for name in UNSUPPORTED if not commands.refusal(name.decode().lower())}
    assert passed == {b"DUMP", b"RESTORE", b"MIGRATE", b"HPTTL"}, "backup tools and `import` send these"


@pytest.mark.parametrize(
    "name",
    [
        *("config|get", "config|set", "client|list", "client|setinfo", "client", "command|docs", "acl|setuser"),
        *("slowlog|get", "latency|histogram", "memory|stats", "object|encoding", "cluster|info", "function|stats"),
        *("replconf", "psync", "bgsave", "monitor", "dump", "host_", "hotkeys|get"),
    ],
)
def test_commands_of_operators_do_not_spoil_the_verdict(name):
    assert outcome(server(calls={name: 10_000})) == FITS


@pytest.mark.parametrize(
    "name",
    ["brpop", "zpopmin", "xgroup|create", "client|tracking", "client|reply", "function|load", "json.set", "substr"],
)
def test_refused_command_does_not_fit(name):
    assert outcome(server(calls={name: 1})) == (1, "does not fit, because of: commands")


def test_sorted_sets_fit_with_a_warning_about_queues():
    empty_queue, without_statistics = server(calls={"zadd": 5, "zrangebyscore": 900, "zrem": 5}), server(calls=None)
    without_statistics.stored[Kind(SORTED_SET, True)] = StoredGroup(1, 100)
    assert outcome(empty_queue) == FITS
    for facts in empty_queue, without_statistics:
        assert about("queues", facts) == [Like("warning clients use sorted sets; ... queue ...")]


def test_refused_commands_share_a_line_with_their_remedy():
    calls = {"lpush": 20, "brpop": 3000, "llen": 1, "rpush": 7, "lrem": 2}
    assert about("commands", server(calls=calls))[0] == (
        Like(
            "wrong BRPOP (3,000 calls), LPUSH (20 calls), RPUSH (7 calls), LREM (2 calls) and 1 more: ... no lists; ..."
        )
    )


@pytest.mark.parametrize("others", [[1], None])
def test_refused_command_may_belong_to_a_database_that_was_not_read(others):
    facts = server(calls={"brpop": 5}, database=0, other_databases=others)
    assert outcome(facts) == (4, "unknown whether it fits, because of: commands")
    facts.refused_types["list"].add(Key(0, b"celery", "list"))
    assert outcome(facts) == (1, "does not fit, because of: commands, types")


def test_statistics_that_lack_the_application_are_unknown():
    after_restart = server()
    after_restart.calls = {"info": 2, "scan": 1, "strlen": 1000, "get": 1000}
    with_idle_worker = server()
    with_idle_worker.info["blocked_clients"] = "1"
    for facts in (server(calls=None), server(role="slave"), after_restart, with_idle_worker):
        assert outcome(facts) == (4, "unknown whether it fits, because of: commands")


def test_keys_that_were_not_seen_are_unknown():
    hidden = server(obstacles={Obstacle.FORBIDDEN: KeyGroup(1)})
    for facts in (server(sessions=0), hidden, server(unread="the server refuses SCAN")):
        assert outcome(facts) == (4, "unknown whether it fits, because of: keys")
        assert about("size", facts) == about("TTLs", facts) == []


def test_empty_server_that_only_passes_messages_fits():
    facts = server(sessions=0)
    facts.calls = {"publish": 50, "subscribe": 2}
    assert outcome(facts) == FITS
    facts.info["connected_slaves"] = "2"
    assert outcome(facts) == (4, Like("unknown ... because of: commands, keys")), "Sentinel publishes, too"


def test_known_obstacle_outweighs_what_is_unknown():
    facts = server(calls=None, sessions=300_000)
    needs = Like("does not fit ... needs MAX_STORE_BYTES=160Mi, and unknown are: commands")
    assert outcome(facts) == (1, needs)
    facts.refused_types["stream"].add(Key(2, b"events", "stream"))
    assert outcome(facts) == (1, Like("does not fit, ... types; ... needs MAX_STORE_BYTES=160Mi"))


@pytest.mark.parametrize(
    ("setting", "channels", "calls", "level"),
    [
        ("", False, {"psubscribe": 1}, None),
        ("x", False, {"psubscribe": 1}, None),
        ("xE", False, {"subscribe": 1}, "warning"),
        ("xE", True, {"subscribe": 1}, "wrong"),
        ("AK", False, {"psubscribe": 1}, "wrong"),
        (None, False, {}, None),
        (None, False, {"subscribe": 1}, None),
        (None, None, {"subscribe": 1}, "unknown"),
        (None, False, {"psubscribe": 1}, "unknown"),
        (None, True, {"subscribe": 1}, "wrong"),
    ],
)
def test_keyspace_notifications_matter_if_a_client_may_listen(setting, channels, calls, level):
    lines = about("notifications", server(notifications=setting, has_notified_channels=channels, calls=calls))
    assert [line.split()[0] for line in lines] == ([level] if level else [])


def test_scripts_need_their_setting():
    facts = server(calls={"evalsha": 4})
    assert outcome(facts) == FITS
    assert outcome(facts, REDIS_SCRIPTS="off") == (1, Like("does not fit ... fits with REDIS_SCRIPTS=on"))


@pytest.mark.parametrize(
    ("sessions", "lasting", "policy", "level"),
    [
        (1000, 3, "noeviction", "warning"),
        (1000, 3, "", "warning"),
        (1000, 3, "allkeys-lru", "warning"),
        (0, 40, "noeviction", "warning"),
        (0, 40, "", "unknown"),
        (0, 40, "allkeys-lfu", "wrong"),
        (0, 500, "noeviction", "unknown"),
        (0, 500, "", "unknown"),
        (50_000, 500, "volatile-lru", "warning"),
        (50_000, 500, "allkeys-lru", "wrong"),
    ],
)
def test_keys_without_a_ttl_are_taken_for_a_cache_only_if_redis_evicts_them(sessions, lasting, policy, level):
    facts = server(sessions=sessions, lasting=lasting, policy=policy)
    (line,) = about("TTLs", facts)
    assert line.split()[0] == level
    assert ("may they be lost?" in line) == (level != "wrong")
    assert ("allkeys-lru" in outcome(facts)[1]) == (level == "wrong")
    assert outcome(facts, EVICTION_POLICY="allkeys-lru") == FITS
    (line,) = about("TTLs", facts, CACHE_PREFIXES="db1:")
    assert line.split()[0] == level.replace("wrong", "unknown")
    assert line.endswith("add their prefix to CACHE_PREFIXES") == (level != "warning")
    assert "EVICTION_POLICY" not in line + outcome(facts, CACHE_PREFIXES="db1:")[1]


@pytest.mark.parametrize(("sessions", "lasting", "policy"), [(0, 500, "noeviction"), (1000, 31, "allkeys-lru")])
def test_redis_with_an_append_only_file_gets_the_question_whether_its_keys_may_be_lost(sessions, lasting, policy):
    facts = server(sessions=sessions, lasting=lasting, policy=policy)
    facts.info["aof_enabled"] = "1"
    assert outcome(facts) == (4, "unknown whether it fits, because of: TTLs")
    assert "an append-only file: may they be lost?" in about("TTLs", facts)[0]
    (line,) = about("TTLs", facts, EVICTION_POLICY="allkeys-lru")
    assert line.startswith("warning")
    assert "they are lost when all pods stop" in line


@pytest.mark.parametrize(
    ("writes", "seconds", "level", "rate", "need"),
    [
        (50 * 3600, 3600, "ok", "50", "about 49m of CPU"),
        (300 * 3600, 3600, "warning", "300", "about 206m of CPU; raise"),
        (1600 * 3600, 3600, "warning", "1,600", "about 409m of CPU; raise"),
        (3400 * 3600, 3600, "unknown", "3,400", "about 832m of CPU, but we have measured"),
        (400_000, 2, "wrong", "200,000", "48.9 cores, but a node uses one"),
        (20_000, 0, "warning", "20,000", "4.9 cores"),
    ],
)
def test_rate_of_writes_is_stated_with_the_cpu_of_each_pod(writes, seconds, level, rate, need):
    facts = server(calls={"set": writes - 5, "publish": 5, "get": 10**9, "evalsha": 10**6})
    facts.info["uptime_in_seconds"] = str(seconds)
    (line,) = about("writes", facts)
    assert line.startswith(f"{level} {rate} per second, on average since Redis started")
    assert f"each pod would need {need}" in line
    verdicts = {"wrong": (1, "does not fit, because of: writes")}
    verdicts["unknown"] = (4, "unknown whether it fits, because of: writes")
    assert outcome(facts) == verdicts.get(level, FITS)


def test_command_that_redis_7_lacks_too_may_have_a_fallback():
    facts = server(calls={"msetex": 3})
    assert outcome(facts) == (4, "unknown whether it fits, because of: commands")
    assert about("commands", facts)[0].endswith("try it on a node")


def test_refused_command_may_belong_to_a_database_that_is_empty_now():
    facts = server(calls={"brpop": 5, "select": 2}, database=0)
    assert outcome(facts) == (4, "unknown whether it fits, because of: commands")


def test_sessions_beside_a_cache_get_a_warning_under_allkeys_lru():
    assert about("TTLs", server(lasting=3000, policy="allkeys-lru"), EVICTION_POLICY="allkeys-lru") == [
        Like("warning none on 3,000 keys (75% of the keys, 75% of the bytes), ... allkeys-lru; ... CACHE_PREFIXES ...")
    ]


def test_size_names_the_setting_and_the_memory_of_the_pod():
    assert about("size", server(sessions=180_000)) == [
        Like("warning 54.6 MiB in 180,000 keys, 85% ... MAX_STORE_BYTES=96Mi, ... request to 288Mi ... limit to 640Mi")
    ]
    assert about("size", server(sessions=1_200_000, key_bytes=12)) == [
        Like("wrong 34.3 MiB in 1,200,000 keys, 114% ... their number: ... MAX_STORE_BYTES=128Mi, ... 512Mi ... 960Mi")
    ]


@pytest.mark.parametrize(
    ("sessions", "cached", "level", "ending"),
    [
        (0, 200_000, "ok", "outside CACHE_PREFIXES, 0 bytes in 0 keys, 0% of the map"),
        (1000, 500_000, "warning", "the cache is evicted.* MAX_STORE_BYTES=224Mi"),
        (180_000, 500_000, "warning", "for room to grow, set MAX_STORE_BYTES=96Mi"),
        (250_000, 500_000, "wrong", "of the map: set MAX_STORE_BYTES=128Mi"),
    ],
)
def test_only_the_keys_outside_the_cache_prefixes_have_to_fit(sessions, cached, level, ending):
    facts = server(sessions=sessions, cached=cached, policy="allkeys-lru")
    (line,) = about("size", facts, CACHE_PREFIXES="db1:")
    assert re.fullmatch(f"{level} .*{ending}(, and the sidecar's .*)?", line)
    assert about("TTLs", facts, CACHE_PREFIXES="db1:") == ["ok all keys outside CACHE_PREFIXES have one"]
    assert outcome(facts, CACHE_PREFIXES="db1:", MAX_STORE_BYTES="128Mi") == FITS


def test_value_near_the_limit_fits_with_a_warning():
    facts = server(near_limit=KeyGroup(2, 0, Key(3, b"options", "string"), 900_000))
    assert about("values", facts, MAX_STORE_BYTES="8Mi") == [
        Like("warning 2 near the limit; ... 'options' (db 3) with 900,000 bytes: ... MAX_VALUE_BYTES=2Mi")
    ]
    assert outcome(facts, MAX_STORE_BYTES="8Mi") == FITS


def test_largest_limit_for_values_needs_more_memory():
    (line,) = about("values", server(near_limit=KeyGroup(1, 0, Key(0, b"tags", "set"), 9_000_000), over_limit=1))
    assert line.endswith("set MAX_VALUE_BYTES=16Mi, which needs 128Mi more as the sidecar's memory limit")


def test_calls_that_redis_rejected_or_failed_do_not_count():
    assert parse_calls({}) is None
    assert parse_calls(
        {
            "cmdstat_get": "calls=21,usec=175,usec_per_call=8.33",
            "cmdstat_evalsha": "calls=5,usec=9,usec_per_call=1.80,rejected_calls=0,failed_calls=1",
            "cmdstat_lpush": "calls=0,usec=0,usec_per_call=0.00,rejected_calls=3,failed_calls=0",
            "cmdstat_pfcount": "calls=2,usec=4,usec_per_call=2.00,rejected_calls=0,failed_calls=2",
            "cmdstat_JSON.SET": "calls=1,usec=4,usec_per_call=4.00,rejected_calls=0,failed_calls=0",
        }
    ) == {"get": 21, "evalsha": 4, "json.set": 1}


@pytest.mark.parametrize("seed", range(50))
def test_workload_fits_with_the_advised_settings(seed):
    rng = random.Random(seed)
    largest = int(2 ** rng.uniform(10, 24))
    workload = {
        "sessions": int(10 ** rng.uniform(0, 7)),
        "lasting": int(10 ** rng.uniform(-1, 7)),
        "key_bytes": int(10 ** rng.uniform(0.5, 3.5)),
        "policy": rng.choice(["noeviction", "allkeys-lru"]),
    }

    def check(environ):
        facts, limit = server(**workload), load_settings({}, environ).max_value_bytes
        facts.stored[Kind(STRING, True)].add(Key(0, b"largest", "string", 1), largest)
        if largest >= 0.8 * limit:
            facts.near_limit, facts.over_limit = KeyGroup(1, 0, None, largest), int(largest > limit)
        return outcome(facts, **environ)

    environ = rng.choice([{}, {"MAX_STORE_BYTES": "3Mi"}, {"MAX_STORE_BYTES": "64Ki", "MAX_VALUE_BYTES": "4Ki"}])
    if workload["policy"] == "noeviction":
        environ["EVICTION_POLICY"] = "allkeys-lru"  # the user's answer to the question whether keys may be lost
    _, summary = check(environ)
    assert check(environ | dict(re.findall(r"(\w+)=(\S+)", summary))) == FITS
