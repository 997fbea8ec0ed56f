"""Earlier releases lack sorted sets, but carry them through a rollback and through an export."""

from pathlib import Path

import pytest
import requests

from tests.support.cluster import cluster
from tests.support.eviction_policy import ask, ask_each, replace
from tests.support.nodes import ROOT, RunningNode
from tests.support.releases import check_out

MEMBERS = [b"\xf6", b"-inf", b"ann", b"0.5", b"bob", b"1798532902622"]


@pytest.mark.parametrize(
    "release",
    [pytest.param("0.6.0", marks=pytest.mark.release), pytest.param("0.7.0", marks=pytest.mark.release), "0.8.0"],
)
def test_sorted_set_survives_a_rollback_and_a_second_upgrade(
    release: str, tmp_path: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    (tmp_path / "secret").write_text("a secret that is long enough for the peers")
    flags = ["--redis-port=0", f"--peer-secret-file={tmp_path / 'secret'}"]

    def roll_out(root: Path) -> None:
        for index in range(3):
            replace(nodes, index, *flags, root=root)

    with cluster([flags] * 3) as nodes:
        for key in "lasting", "expiring", "persisted", "old name":
            assert ask(nodes[0], "ZADD", key, *MEMBERS[::-1]) == 3
        assert ask(nodes[1], "EXPIRE", "persisted", 900) == 1

        roll_out(check_out(release, tmp_path_factory))
        assert ask(nodes[0], "TYPE", "lasting") == "+string"
        assert ask(nodes[0], "ZCARD", "lasting").startswith("-UNSUPPORTED ")
        response = requests.get(f"{nodes[0].url}/map/lasting", timeout=30)
        assert response.headers["Content-Type"] == "application/x-gossipcar-zset"
        assert response.content == ask(nodes[0], "GET", "lasting")
        changes = ("EXPIREAT", "expiring", 2_500_000_000), ("PERSIST", "persisted"), ("RENAME", "old name", "renamed")
        assert [ask(node, *change) for node, change in zip(nodes, changes, strict=True)] == [1, 1, "+OK"]
        exported = requests.post(f"{nodes[2].url}/export", timeout=30).content

        roll_out(ROOT)
        for key, expiry in ("lasting", -1), ("expiring", 2_500_000_000), ("persisted", -1), ("renamed", -1):
            assert ask_each(nodes, "ZRANGE", key, 0, -1, "WITHSCORES") == [MEMBERS] * 3
            assert ask_each(nodes, "EXPIRETIME", key) == [expiry] * 3
        assert ask_each(nodes, "ZINCRBY", "lasting", 1, "ann") == [b"1.5", b"2.5", b"3.5"]

    with RunningNode("--redis-port=0") as node:
        assert requests.post(f"{node.url}/import", exported, timeout=30).json()["imported"] == 4
        assert ask(node, "ZRANGE", "renamed", 0, -1, "WITHSCORES") == MEMBERS
