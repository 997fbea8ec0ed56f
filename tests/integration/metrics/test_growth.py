"""Three real nodes whose data grows: the log, the alerts, `/usage` and the doctor warn before anything is lost."""

import re
import socket
import subprocess
from collections.abc import Sequence
from pathlib import Path

import pytest
import requests
import yaml
from prometheus_client.parser import text_string_to_metric_families

from tests.integration.metrics.promtool import promtool
from tests.integration.metrics.scraping import scrape
from tests.support.cluster import cluster, have_equal_stores, peers_flag
from tests.support.commands import DoctorReport, doctor
from tests.support.messages import Like
from tests.support.nodes import ROOT, RunningNode, wait_until
from tests.support.resp import connected


def samples(nodes: Sequence[RunningNode]) -> dict[str, float]:
    """Scrapes the nodes, and returns the value of each series, named as Prometheus would."""
    found = {}
    for number, node in enumerate(nodes):
        for family in text_string_to_metric_families(scrape(node).text):
            for sample in (each for each in family.samples if not each.name.endswith("_bucket")):
                labels = {**sample.labels, "job": "shop", "instance": f"pod-{number}"}
                found[sample.name + "{" + ",".join(f'{name}="{text}"' for name, text in labels.items()) + "}"] = (
                    sample.value
                )
    return found


def assert_alerts(folder: Path, before: dict[str, float], after: dict[str, float], counts: dict[str, int]) -> None:
    """Asserts how often each named alert fires, ten minutes after the metrics have changed from `before` to `after`."""
    series = [
        {"series": name, "values": " ".join([f"{before.get(name, 0):f}"] * 2 + [f"{value:f}"] * 11)}
        for name, value in after.items()
    ]
    checks = [
        {
            "expr": f'count(ALERTS{{alertname="{alert}", alertstate="firing"}}) or vector(0)',
            "eval_time": "12m",
            "exp_samples": [{"labels": "{}", "value": count}],
        }
        for alert, count in counts.items()
    ]
    test = {"interval": "1m", "input_series": series, "promql_expr_test": checks}
    path = folder / "test.yaml"
    path.write_text(yaml.safe_dump({"rule_files": [str(ROOT / "deploy" / "alerts.yaml")], "tests": [test]}))
    done = subprocess.run([promtool(), "test", "rules", path], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


def doctor_at(node: RunningNode, *flags: str) -> DoctorReport:
    return doctor(f"--client-port={node.client_port}", f"--peer-port={node.peer_port}", *flags)


@pytest.mark.parametrize("scale", [1, pytest.param(10, marks=pytest.mark.release)])
def test_growing_hash_warns_from_80_percent_of_its_limit(scale: int, tmp_path: Path) -> None:
    key, field = "index:queue:7f3a9c0d5e1b4862", b"x" * 9_950 * scale
    with (
        cluster([["--redis-port=0", f"--max-value-bytes={100_000 * scale}"]] * 3) as nodes,
        connected(nodes[0].redis_port) as redis,
    ):
        assert [redis.ask("HSET", key, number, field) for number in range(8)] == [1] * 8
        before = samples(nodes)
        assert_alerts(tmp_path, before, before, {"GossipcarNearLimit": 0})
        assert doctor_at(nodes[0]).about("limits") == []

        assert redis.ask("HSET", key, 8, field) == 1
        assert_alerts(tmp_path, before, samples(nodes), {"GossipcarNearLimit": 1})
        wait_until(lambda: 'msg="near a limit" limit=value_bytes' in nodes[0].log, what="the warning")
        assert f"maximum={100_000 * scale} key_prefix=index:queue: remedy=" in nodes[0].log
        assert not any("7f3a9c0d" in node.log for node in nodes)
        wait_until(have_equal_stores(nodes, 1), what="the hash at all nodes")
        for node in nodes:
            (line,) = doctor_at(node).about("limits")
            assert line.startswith(f"warning limits: the value of '{key}' has ")
            assert line.endswith(" bytes, 90% of the limit: split the value, or raise MAX_VALUE_BYTES")

        assert redis.ask("DEL", key) == 1
        assert doctor_at(nodes[0]).about("limits") == []


@pytest.mark.parametrize("scale", [1, pytest.param(10, marks=pytest.mark.release)])
def test_keys_without_a_ttl_raise_an_alert_before_they_are_refused(scale: int, tmp_path: Path) -> None:
    """The sessions have an unknown name, and take 10 % of the map. The pages take 55 %, then 70 %, then the rest."""
    size, value = f"--max-store-bytes={400_000 * scale}", b"x" * 380
    sessions = [f"visitor:{number:06}" for number in range(100 * scale)]
    with cluster([["--redis-port=0", size]] * 3) as nodes, connected(nodes[0].redis_port) as redis:
        empty = samples(nodes)

        def write_pages(first: int, last: int) -> int:
            """Returns the number of refused writes."""
            commands = [("SET", f"cache:page:{number:06}", value) for number in range(first * scale, last * scale)]
            return sum(reply != "+OK" for reply in redis.pipeline(commands))

        def assert_counts(nearly_full: int, refused: int) -> None:
            counts = {"GossipcarStoreNearlyFull": nearly_full, "GossipcarWritesRefused": refused}
            counts |= {"GossipcarSessionsAtRisk": 0, "GossipcarSessionsDropped": 0}
            assert_alerts(tmp_path, empty, samples(nodes), counts)

        assert set(redis.pipeline([("SETEX", key, 86_400, value) for key in sessions])) == {"+OK"}
        assert write_pages(0, 550) == 0
        assert_counts(nearly_full=0, refused=0)

        assert write_pages(550, 700) == 0
        wait_until(have_equal_stores(nodes, 800 * scale), what="all keys at all nodes")
        assert_counts(nearly_full=3, refused=0)
        usage = requests.get(f"{nodes[1].url}/usage", timeout=60).json()
        assert [(group["prefix"], group["keys"]) for group in usage["prefixes"]] == [
            ("cache:page:", 700 * scale),
            ("visitor:", 100 * scale),
        ]
        assert [group["keptBytes"] for group in usage["prefixes"]] == [0, usage["prefixes"][1]["bytes"]]
        report = doctor_at(nodes[2], size)
        assert report.about("store") == [Like("warning store: ... 70% of the map, ... 'cache:page:'; ... TTLs ...")]
        wait_until(lambda: re.search('msg="the map is nearly full" .*cache:page:', nodes[2].log), what="the warning")
        assert report.about("eviction") == ["ok eviction: the policy is volatile-lru (EVICTION_POLICY)"]
        assert report.about("CACHE_PREFIXES") == report.about("refused") == []
        whole, pages, visitors, largest = report.about("usage")
        totals = f"[0-9,]+ bytes in {800 * scale:,} keys, of which 8[78]% can't be evicted and 1[23]% is kept"
        assert re.match(f"ok usage: the map is 8[01]% full: {totals}", whole)
        assert pages.startswith("ok usage: prefix 'cache:page:': ")
        assert visitors.endswith("of which 100% is kept as a small kind")
        assert largest.startswith("ok usage: the largest values: '")

        refused = write_pages(700, 900)
        assert redis.ask("EXISTS", *sessions) == 100 * scale
        assert_counts(nearly_full=3, refused=1)
        assert doctor_at(nodes[0], size).about("refused") == [
            Like(f"wrong refused: ... {refused:,} keys under 'cache:page:'): ... MAX_STORE_BYTES ...")
        ]
        assert f'gossipcar_writes_refused_recent{{prefix="cache:"}} {refused}\n' in scrape(nodes[0]).text


def test_full_cache_beside_kept_values_raises_no_warning_and_the_doctor_names_what_went(tmp_path: Path) -> None:
    size = "--max-store-bytes=1M"
    with RunningNode("--redis-port=0", size) as node, connected(node.redis_port) as redis:
        empty = samples([node])
        for prefix, seconds, keys in ("cart:", 86_400, 10), ("token:", 3600, 10), ("page:", 600, 300):
            assert {*redis.pipeline([("SETEX", f"{prefix}{n}", seconds, bytes(10_000)) for n in range(keys)])} == {
                "+OK"
            }
        alerts = "GossipcarSessionsAtRisk", "GossipcarSessionsDropped", "GossipcarStoreNearlyFull"
        assert_alerts(tmp_path, empty, samples([node]), dict.fromkeys(alerts, 0))
        report = doctor_at(node, size)
        assert report.about("store") == report.about("sessions") == report.about("CACHE_PREFIXES") == []
        total, prefixes = report.about("evicted")
        assert re.fullmatch(r"ok evicted: 22\d values .* 0 had a session's name", total)
        assert re.match(r"ok evicted: .* about 22\d keys under 'page:';", prefixes)
        wait_until(lambda: """evicts cached values" first="keys under 'page:'\"""" in node.log, what="the log's line")
        assert "the map is nearly full" not in node.log
        assert "drops cached values and sessions" not in node.log


def test_full_cache_raises_no_warning_until_the_sessions_near_the_end_of_their_room(tmp_path: Path) -> None:
    """The cache keeps the map full, and values without a TTL take 30 % of it. The sessions take 30, 45 and 60 %."""
    size = "--max-store-bytes=1M"
    with RunningNode("--redis-port=0", size) as node, connected(node.redis_port) as redis:
        empty = samples([node])
        assert redis.ask("SET", "lasting", bytes(300_000)) == "+OK"

        def report_with(sessions: int, at_risk: int, dropped: int) -> DoctorReport:
            keys = [f"session:{n}" for n in range(sessions)] + [f"page:{n}" for n in range(100)]
            assert {*redis.pipeline([("SETEX", key, 86_400, bytes(10_000)) for key in keys])} == {"+OK"}
            counts = {"GossipcarSessionsAtRisk": at_risk, "GossipcarSessionsDropped": dropped}
            assert_alerts(tmp_path, empty, samples([node]), counts)
            return doctor_at(node, size)

        report = report_with(sessions=30, at_risk=0, dropped=0)
        assert report.about("sessions") == report.about("store") == report.about("CACHE_PREFIXES") == []
        assert report.about("eviction")[1:] == [Like("ok eviction: sessions take 60% ...")]

        (line,) = report_with(sessions=45, at_risk=1, dropped=0).about("sessions")
        assert line == Like("warning sessions: ... 90% of their room ...")
        wait_until(lambda: "so it evicts cached values" in node.log, what="the line about evictions")
        assert "drops cached values and sessions" not in node.log

        report = report_with(sessions=60, at_risk=1, dropped=1)
        lost = 60 - redis.ask("EXISTS", *(f"session:{n}" for n in range(60)))
        assert report.about("sessions")[0] == Like(f"warning sessions: ... evicted {lost} sessions ...")
        wait_until(lambda: "drops cached values and sessions" in node.log, what="the warning about evictions")


def test_doctor_sees_one_small_session_and_names_what_takes_its_room() -> None:
    size = "--max-store-bytes=8M"
    with RunningNode("--redis-port=0", size) as node, connected(node.redis_port) as redis:
        assert redis.ask("SETEX", "sess:1", 3600, "a") == redis.ask("SET", "colour", "blue") == "+OK"
        report = doctor_at(node, size)
        assert report.about("CACHE_PREFIXES") == []
        assert report.about("eviction")[1].startswith("ok eviction: sessions take 0% of their room;")

        assert {redis.ask("SET", f"lasting:{n}", bytes(920_000)) for n in range(8)} == {"+OK"}
        (line,) = doctor_at(node, size).about("store")
        assert line == Like("warning store: ... evicted take 92% of the map, ... 'lasting:'; ...")


def test_with_cache_prefixes_only_the_other_values_raise_an_alert(tmp_path: Path) -> None:
    """The cache keeps the map full. The sessions take 50 % of it, then 85 %."""
    flags = "--max-store-bytes=1M", "--cache-prefixes=page:,typo:"
    with RunningNode("--redis-port=0", "--memcached-port=0", *flags) as node, connected(node.redis_port) as redis:
        empty = samples([node])

        def write(prefix: str, count: int) -> None:
            assert {*redis.pipeline([("SETEX", f"{prefix}{n}", 86_400, bytes(10_000)) for n in range(count)])} == {
                "+OK"
            }

        def assert_counts(sessions: int, nearly_full: int) -> None:
            counts = dict.fromkeys(("GossipcarSessionsAtRisk", "GossipcarSessionsDropped"), sessions)
            assert_alerts(tmp_path, empty, samples([node]), counts | {"GossipcarStoreNearlyFull": nearly_full})

        assert doctor_at(node, *flags).about("CACHE_PREFIXES")[1].startswith("ok CACHE_PREFIXES: no key begins with")
        write("page:", 2)
        (unused,) = doctor_at(node, *flags).about("CACHE_PREFIXES")
        assert unused.startswith("warning CACHE_PREFIXES: no key begins with 'typo:': unless that cache is empty")

        write("session:", 50)
        write("page:", 200)
        assert_counts(sessions=0, nearly_full=0)
        report = doctor_at(node, *flags)
        assert report.about("store") == []
        assert report.about("eviction") == ["ok eviction: cache keys begin with 'page:' or 'typo:' (CACHE_PREFIXES)"]
        assert report.about("CACHE_PREFIXES") == [unused]

        write("session:", 85)
        assert_counts(sessions=0, nearly_full=1)
        assert "take 85% of the map, mainly keys under 'session:'" in doctor_at(node, *flags).about("store")[0]

        with socket.create_connection(("127.0.0.1", node.memcached_port), 60) as memcached:
            for _ in range(2):  # the first command is in the metrics when the second is answered
                memcached.sendall(b"set session:memcached 1 600 1\r\n1\r\n")
                assert memcached.recv(100) == b"STORED\r\n"
        assert_counts(sessions=0, nearly_full=1)
        write("page:", 50)
        assert_alerts(tmp_path, empty, samples([node]), {"GossipcarSessionsDropped": 1})

        assert redis.ask("SET", "page:large", bytes(200_000)) == "+OK"
        assert_alerts(tmp_path, empty, samples([node]), {"GossipcarWritesRefused": 0})
        assert redis.ask("SET", "session:large", bytes(200_000)).startswith("-OOM ")
        assert_alerts(tmp_path, empty, samples([node]), {"GossipcarWritesRefused": 1})


def test_sessions_are_at_risk_until_the_old_sessions_are_protected(tmp_path: Path) -> None:
    """The old sessions take 90 % of the map, which is too much to protect, and then under 50 %."""
    flags = "--redis-port=0", "--max-store-bytes=1M", "--cache-prefixes=page:"
    with RunningNode(*flags[:2]) as old, connected(old.redis_port) as redis:
        redis.pipeline([("SETEX", f"session:{n}", 86_400, bytes(10_000)) for n in range(90)])
        with RunningNode(*flags, peers_flag([old.peer_port])) as node, connected(node.redis_port) as new_redis:
            wait_until(lambda: "values outside CACHE_PREFIXES are not protected" in node.log, what="the warning")
            report, before = doctor_at(node, *flags), samples([node])
            assert "can still evict 90 of the values with a TTL" in report.about("sessions")[0]
            assert_alerts(tmp_path, before, before, {"GossipcarSessionsAtRisk": 1})

            new_redis.pipeline([("SET", f"page:{n}", bytes(10_000)) for n in range(12)])
            wait_until(lambda: "it drops cached values and sessions" in node.log, what="the warning about evictions")
            assert_alerts(tmp_path, before, samples([node]), {"GossipcarSessionsDropped": 1})
            wait_until(lambda: "values outside CACHE_PREFIXES are evicted" in node.log, what="the warning")

            new_redis.ask("DEL", *(f"session:{n}" for n in range(50)))
            wait_until(lambda: node.stats()["unprotectedEntries"] == "0", 60, "the protection")
            new_redis.pipeline([("SADD", f"page:tag:{n}", bytes(10_000)) for n in range(100)])
            assert new_redis.ask("EXISTS", *(f"session:{n}" for n in range(90))) == 40
            assert_alerts(tmp_path, before, samples([node]), {"GossipcarSessionsAtRisk": 0})
            wait_until(lambda: "cache tags are evicted" in node.log, what="the warning about tags")
            report = doctor_at(node, *flags)
            assert report.about("sessions")[0].startswith("ok sessions: ")
            assert report.about("tags")[0] == Like("warning tags: sets without a TTL ... 25% ...")
