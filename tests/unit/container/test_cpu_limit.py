"""A node reads its container's CPU limit, and the doctor names the limit if it throttles the node."""

import itertools
from functools import partial

import pytest

from gossip.cli.doctor.causes import HERE, check_cpu
from gossip.container.cpu_limit import CpuLimit
from tests.support.commands import doctor
from tests.support.nodes import wait_until
from tests.unit.logged import logged
from tests.unit.whole_node import running

V1 = {"cpu/cpu.cfs_period_us": 100000, "cpu/cpu.stat": "nr_periods 9\nnr_throttled 3\nthrottled_time 1500000000"}


def throttled(periods: int) -> dict[str, str]:
    """Returns the files of a cgroup v2 with a limit of 100m, which has used up its quota in so many periods."""
    return {"cpu.max": "10000 100000", "cpu.stat": f"nr_throttled {periods}\nthrottled_usec {periods * 90_000}"}


@pytest.mark.parametrize(
    ("own", "files", "expected"),
    [
        ("0::/", throttled(10), ("100m", 0.9)),
        ("0::/", {"cpu.max": "max 100000"}, ("", None)),
        ("0::/a/b", {**throttled(10), "a/cpu.max": "200000 100000", "a/b/cpu.max": "max 100000"}, ("100m", 0.9)),
        ("0::/a", {**throttled(10), "a/cpu.max": "10000 100000", "a/cpu.stat": "throttled_usec 1000000"}, ("100m", 1)),
        ("3:cpuset:/\n2:cpu,cpuacct:/docker/1\n0::/", {**V1, "cpu/cpu.cfs_quota_us": 150000}, ("1500m", 1.5)),
        ("2:cpu:/", {**V1, "cpu/cpu.cfs_quota_us": -1}, ("", None)),
        ("0::/", {"cpu.max": "10000 0"}, ("", None)),
        ("0::/", {}, ("", None)),
    ],
    ids=["v2", "v2, none", "v2, an ancestor's", "v2, equal to the pod's", "v1", "v1, none", "invalid", "no file"],
)
def test_limit_and_throttling_are_read_from_either_version_of_cgroups(set_cgroups, own, files, expected) -> None:
    set_cgroups(files, own)
    limit = CpuLimit()
    assert (limit.stats["cpuLimit"], limit.throttled_seconds) == expected


@pytest.mark.parametrize(
    ("periods", "own_seconds", "noticed"),
    [(10, 0.1, "0.9"), (3, 0.03, "0.3"), (2, 0.02, "0.0"), (10, 0.01, "0.0")],
    ids=["busy", "bursts", "brief", "another process"],
)
def test_only_noticeable_throttling_by_the_nodes_own_work_counts(set_cgroups, caplog, periods, own_seconds, noticed):
    set_cgroups(throttled(100))
    limit = CpuLimit(iter((5, 5 + own_seconds)).__next__)
    set_cgroups(throttled(100 + periods))
    limit.check()
    assert limit.stats["cpuThrottledSecs"] == noticed
    warning = 'level=warning logger=limits msg="the CPU limit throttles this node" limit=100m'
    assert logged(caplog) == ([] if noticed == "0.0" else [warning])


@pytest.mark.parametrize(
    ("used_micros", "noticed"), [(10_000, "0.9"), (100_000, "0.0")], ids=["by the application", "by the doctor"]
)
def test_throttling_shows_if_the_limit_of_the_pod_is_used_up(set_cgroups, used_micros, noticed) -> None:
    stat = "usage_usec {}\nnr_throttled 0\nthrottled_usec 0"
    set_cgroups({"cpu.max": "10000 100000", "cpu.stat": stat.format(0), "cpu.stat.local": "throttled_usec 0"})
    limit = CpuLimit(iter((0, 0.01)).__next__)
    set_cgroups({"cpu.stat": stat.format(used_micros), "cpu.stat.local": "throttled_usec 900000"})
    limit.check()
    assert (limit.throttled_seconds, limit.stats["cpuThrottledSecs"]) == (0.9, noticed)


def test_throttling_that_both_files_report_counts_once(set_cgroups) -> None:
    set_cgroups({**throttled(10), "cpu.stat.local": "throttled_usec 900000"})
    assert CpuLimit().throttled_seconds == 0.9


@pytest.mark.parametrize(
    ("seconds", "ago", "level"),
    [("12.0", "3599", "warning"), ("12.0", "3600", "ok"), ("0.9", "1", "ok"), ("0.0", "never", "ok")],
)
def test_doctor_warns_for_an_hour(seconds: str, ago: str, level: str) -> None:
    stats = {"cpuLimit": "100m", "cpuThrottledSecs": seconds, "cpuThrottledSecsAgo": ago}
    assert [finding.level for finding in check_cpu(HERE, stats)] == [level]


@pytest.mark.slow
def test_doctor_blames_the_limit_instead_of_the_network(set_cgroups, monkeypatch) -> None:
    monkeypatch.setattr("gossip.node.CpuLimit", partial(CpuLimit, itertools.count().__next__))
    set_cgroups(throttled(0))
    with running(MY_POD_NAME="shop-1") as node:
        set_cgroups(throttled(100))
        node.context.metrics.unacked_writes.add("redis")
        client_port, peer_port = (node.ports.servers[name][0].port for name in ("clients", "peers"))
        beside = partial(doctor, f"--client-port={client_port}", f"--peer-port={peer_port}")
        wait_until(lambda: beside().about("CPU")[0].startswith("warning"), what="the warning")
        report, of_peer = beside(), doctor(f"--peers=127.0.0.1:{peer_port}")
    start = "warning CPU: the CPU limit of 100m has throttled"
    assert report.about("CPU")[0].startswith(f"{start} the node here for 9 s since it started, most recently ")
    assert report.about("acks")[0].endswith("while no pod starts or stops, check the CPU limit")
    assert of_peer.about("CPU")[0].startswith(f"{start} the peer shop-1 at 127.0.0.1:{peer_port} for 9 s")
