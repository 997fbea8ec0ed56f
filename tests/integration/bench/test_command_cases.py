"""`python -m bench compare --commands` covers the command table with valid requests, and measures suspects again."""

import pytest

from bench import command_cases, compare, servers
from bench.load import BadReply, Connection
from gossip.frontends.redis.command_table import COMMANDS
from tests.support.scripts import needs_lupa


def test_each_command_has_a_case_or_a_reason_for_none():
    measured = {line.split()[0] for row in compare.command_rows([10]) for line in row.case.split(";")}
    assert sorted([*measured, *command_cases.WITHOUT_CASE]) == sorted(map(bytes.decode, COMMANDS))


@needs_lupa
def test_each_case_can_be_repeated_without_an_error():
    with servers.cluster(1) as cluster:
        (port,) = cluster.ports["redis"]
        for case, form, members in compare.command_rows([10]):
            with Connection(port, command_cases.preparation(case, members)) as connection:
                connection.round_trip()
            with Connection(port, command_cases.workload(case, form, members)) as connection:
                connection.round_trip()
                connection.round_trip()


def test_replies_are_complete_only_with_their_last_byte():
    replies = b"+OK\r\n*-1\r\n*3\r\n:-1\r\n$-1\r\n*1\r\n$2\r\nab\r\n"
    is_complete = command_cases.replies_without_error(3)
    assert [replies[:end] for end in range(len(replies) + 1) if is_complete(replies[:end])] == [replies]


def test_error_inside_a_transaction_is_a_bad_reply():
    with pytest.raises(BadReply, match="ERR no such key"):
        command_cases.replies_without_error(1)(b"*2\r\n:1\r\n-ERR no such key\r\n")


@pytest.mark.parametrize(("ratios", "count"), [([1, 9, 9, 9, 9], 1), ([3, 1, 1, 1, 1], 3), ([2, 2, 1, 2, 2], 4)])
def test_only_a_suspect_gets_further_samples(ratios, count):
    assert len(compare.take_while_suspect([[ratio, 1] for ratio in ratios], max_count=4)) == count
