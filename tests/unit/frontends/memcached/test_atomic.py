"""Which memcached commands run as atomic commands. The integration tests race them on real nodes."""

import pytest

from gossip.atomic.errors import Unconfirmed
from gossip.atomic.messages import Step
from tests.unit.frontends.http.api import Api
from tests.unit.frontends.memcached.serving import replies_to
from tests.unit.keyspace.cluster import Cluster
from tests.unit.logged import logged


def reserves(command: str, wait: str = "all") -> bool:
    """Whether a command is atomic at a node where `a` has a TTL of 60 s, `stale` is stale, and `leased` is leased."""
    cluster = Cluster(3)
    api = cluster.first
    replies_to([b"set a 0 60 1\r\n1\r\nset stale 0 0 1\r\n1\r\nmd stale I\r\nmg leased N30\r\n"], api=api)
    assert b"ERROR" not in replies_to([command.replace("|", "\r\n").encode() + b"\r\n"], api=api, wait=wait)
    return cluster.reservations > 0


def node_whose_commits_get_lost() -> Api:
    cluster = Cluster(3)
    cluster.is_lost = lambda node_id, step: step is Step.RELEASE
    return cluster.first


@pytest.mark.parametrize(
    "command",
    [
        *(f"{name} a 0 0 1|x" for name in ("replace", "append", "prepend")),
        *("cas a 0 0 1 7|x", "add b 0 0 1|x", "add b 0 0 1 noreply|x", "add a 0 0 1 noreply|x", "ms b 1 ME|x"),
        *(f"ms a 1 {flag}|x" for flag in ("MR", "MA", "MP q", "C7")),
        *("md a C7", "md a I", "ma a C7", "ma b N0", "mg b N30", "mg stale v", "mg a R90", "mg a T5 R30"),
        *("incr a 1", "decr a 1", "delete a", "md a", "ma a N0"),
    ],
)
def test_conditional_write_increment_and_delete_are_atomic(command) -> None:
    assert reserves(command)


@pytest.mark.parametrize(
    "command",
    [
        *("get a", "gat 9 a", "set a 0 0 1|x", "incr a 1 noreply", "touch a 9", "delete a noreply"),
        *("ms a 1|x", "md a q", "ma a q", "mg b v", "mg a N30 R30", "mg a R30 T5", "mg leased N30 R90"),
    ],
)
def test_read_plain_write_and_write_without_a_reply_stay_local(command) -> None:
    assert not reserves(command)


@pytest.mark.parametrize(("wait", "is_atomic"), [("0", False), ("1", False), ("majority", True)])
def test_wait_setting_decides(wait, is_atomic) -> None:
    assert reserves("add b 0 0 1|x", wait) == is_atomic


def test_gat_of_many_keys_returns_a_large_value_behind_the_last_full_batch() -> None:
    api, value = Cluster(3).first, b"v" * 40_000
    replies_to([b"set last 0 60 40000\r\n%b\r\n" % value], api=api, wait="all")
    keys = b" ".join(b"absent%d" % number for number in range(250))
    replies = replies_to([b"gat 900 %b last\r\nmg last t\r\n" % keys], api=api, wait="all")
    assert replies == b"VALUE last 0 40000\r\n%b\r\nEND\r\nHD t900\r\n" % value


def test_failure_is_a_server_error_except_with_noreply() -> None:
    api = node_whose_commits_get_lost()
    replies = replies_to([b"add a 0 0 1 noreply\r\nx\r\nms b 1 ME\r\nx\r\nmn\r\n"], api=api, wait="majority")
    assert replies == f"SERVER_ERROR {Unconfirmed()}\r\nMN\r\n".encode()


def test_failure_is_logged_but_not_counted_as_a_refusal(caplog) -> None:
    api = node_whose_commits_get_lost()
    replies_to([b"add a 0 0 1\r\nx\r\n"], api=api, wait="majority")
    assert api.services.metrics.refused_commands.totals == {}
    assert 'msg="atomic command failed" protocol=memcached command=add error="SERVER_ERROR ' in logged(caplog)[0]


def test_win_without_all_acks_is_stored_and_counted() -> None:
    cluster = Cluster(3)
    api, cluster.is_lost = cluster.first, lambda node_id, step: node_id == 3
    assert replies_to([b"add a 0 0 1\r\nx\r\n"], api=api, wait="all") == b"STORED\r\n"
    assert api.services.metrics.unacked_writes.total == 1


def test_each_write_of_a_pipeline_gets_its_own_cas_id() -> None:
    api = Cluster(3).first
    replies = replies_to([b"ms k 1 ME c\r\n1\r\nms k 1 MA c\r\n2\r\nma k c\r\nmg k c\r\n"], api=api, wait="all")
    added, appended, incremented, final = replies.split()[1::2]
    assert (len({added, appended, incremented}), final) == (3, incremented)


def test_cas_behind_an_increment_in_the_same_group_fails() -> None:
    api = Cluster(3).first
    cas = replies_to([b"ms n 1 c\r\n1\r\n"], api=api, wait="all").split()[1][1:]
    replies = replies_to([b"incr n 1\r\ncas n 0 0 1 %b\r\n9\r\n" % cas], api=api, wait="all")
    assert (replies, api.services.metrics.atomic_groups.total) == (b"2\r\nEXISTS\r\n", 1)


@pytest.mark.parametrize("size", [1, 3])
def test_conditional_increment_returns_the_cas_id_for_the_next_one(size) -> None:
    api = Cluster(size).first
    cas = replies_to([b"ms n 1 c\r\n1\r\n"], api=api, wait="all").split()[1][1:]
    for number in (b"2", b"3"):
        status, _, flag, value = replies_to([b"ma n C%b c v\r\n" % cas], api=api, wait="all").split()
        assert (status, value, flag[1:] == cas) == (b"VA", number, False)
        cas = flag[1:]
