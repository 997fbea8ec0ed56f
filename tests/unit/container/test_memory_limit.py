"""A node reads its container's memory limit, and says when it is too low or near."""

import pytest

from gossip.config.settings import load_settings
from gossip.container import memory_limit
from gossip.container.memory_limit import MemoryLimit
from gossip.observability import near_limit
from tests.support.commands import doctor
from tests.support.nodes import wait_until
from tests.unit.logged import logged
from tests.unit.whole_node import running

MIB = 2**20
TOO_LOW = (
    "the memory limit of 192Mi can't hold a full map of 64Mi, so all pods may be killed: raise the limit to 448Mi, or "
    "set MAX_STORE_BYTES=10Mi on all pods"
)


def limit_with(**environ: str) -> MemoryLimit:
    return MemoryLimit(load_settings({}, environ))


@pytest.mark.parametrize(
    ("own", "files", "expected"),
    [
        ("0::/", {"memory.max": 128 * MIB}, 128 * MIB),
        ("0::/", {"memory.max": "max"}, None),
        ("0::/pod/a:b", {"pod/memory.max": 200 * MIB, "pod/a:b/memory.max": "max"}, 200 * MIB),
        ("5:cpu:/x\n4:memory:/docker/1\n0::/", {"memory/memory.limit_in_bytes": 128 * MIB}, 128 * MIB),
        ("4:hugetlb,memory:/a", {"memory/memory.limit_in_bytes": 2**40, "memory/a/memory.limit_in_bytes": MIB}, MIB),
        ("4:memory:/", {"memory/memory.limit_in_bytes": 9223372036854771712}, None),
        ("0::/", {}, None),
        ("no cgroup", {"memory.max": MIB}, None),
    ],
    ids=["v2", "v2, none", "v2, the pod's", "v1", "v1, nested", "v1, none", "no file", "unknown format"],
)
def test_limit_is_read_from_either_version_of_cgroups(set_cgroups, own, files, expected) -> None:
    set_cgroups(files, own)
    assert limit_with().bytes == expected


@pytest.mark.parametrize(("mebibytes", "threads"), [(128, 600), (448, 1194), (448 + 48, 2218)])
def test_clients_get_the_threads_that_fit_beside_a_full_map(set_cgroups, mebibytes: int, threads: int) -> None:
    set_cgroups({"memory.max": mebibytes * MIB}, "0::/")
    assert int(limit_with().max_client_threads()) == threads


def test_system_without_cgroups_has_no_limit(set_cgroups) -> None:
    assert (limit_with().bytes, limit_with().warning) == (None, "")


@pytest.mark.parametrize(
    ("limit", "environ", "advice"),
    [
        (448 * MIB, {}, ""),
        (192 * MIB, {"MAX_STORE_BYTES": "10Mi"}, ""),
        (192 * MIB, {}, "raise the limit to 448Mi, or set MAX_STORE_BYTES=10Mi on all pods"),
        (448 * MIB, {"MAX_STORE_BYTES": "512Mi"}, "raise the limit to 3136Mi, or set MAX_STORE_BYTES=64Mi on all pods"),
        (448 * MIB, {"MAX_VALUE_BYTES": "16Mi"}, "raise the limit to 576Mi, or set MAX_STORE_BYTES=32Mi on all pods"),
        (152 * MIB, {"MAX_STORE_BYTES": "4Mi"}, ""),
        (151 * MIB, {"MAX_STORE_BYTES": "4Mi"}, "raise the limit to 152Mi, or set MAX_STORE_BYTES=3Mi on all pods"),
        (448 * MIB, {"MAX_STORE_BYTES": "60Mi"}, ""),
        (152 * MIB, {}, "raise the limit to 448Mi, or set MAX_STORE_BYTES=4Mi on all pods"),
        (152 * MIB, {"MAX_VALUE_BYTES": "8Mi"}, "raise the limit to 448Mi; a lower MAX_STORE_BYTES is not enough"),
        (64 * MIB, {}, "raise the limit to 448Mi; a lower MAX_STORE_BYTES is not enough"),
    ],
)
def test_warning_names_the_needed_limit_and_the_map_that_fits(set_cgroups, limit, environ, advice) -> None:
    set_cgroups({"memory.max": limit})
    assert limit_with(**environ).warning.partition(": ")[2] == advice


def test_log_warns_once_for_each_limit_that_is_too_low(set_cgroups, caplog, monkeypatch) -> None:
    monkeypatch.setattr(memory_limit, "anonymous_bytes", lambda: 40 * MIB)
    set_cgroups({"memory.max": 192 * MIB})
    limit = limit_with()
    for size in (192, 192, 448, 192):
        set_cgroups({"memory.max": size * MIB})
        limit.check()
    assert logged(caplog) == [f'level=warning logger=limits msg="the memory limit is too low" problem="{TOO_LOW}"'] * 2


@pytest.mark.parametrize(("used", "ratio"), [(79, 0), (80, 0.8)])
def test_use_is_reported_from_80_percent(set_cgroups, monkeypatch, used, ratio) -> None:
    monkeypatch.setattr(memory_limit, "anonymous_bytes", lambda: used * 10 * MIB)
    set_cgroups({"memory.max": 1000 * MIB})
    limit_with().check()
    assert near_limit.ratios()["memory"] == ratio


def test_doctor_warns_before_the_start(set_cgroups) -> None:
    set_cgroups({"memory.max": 192 * MIB})
    assert doctor().about("memory") == [f"warning memory: {TOO_LOW}"]
    assert doctor(MAX_STORE_BYTES="10Mi").about("memory") == []


@pytest.mark.slow
def test_running_node_notices_a_new_limit_and_the_doctor_asks_the_node(set_cgroups) -> None:
    set_cgroups({"memory.max": 2**40})
    with running() as node:
        set_cgroups({"memory.max": 192 * MIB})
        flag = f"--client-port={node.ports.servers['clients'][0].port}"
        wait_until(lambda: doctor(flag, MAX_STORE_BYTES="10Mi").about("memory") == [f"warning memory: {TOO_LOW}"])
