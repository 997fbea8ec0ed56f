"""The parts of the scripts' Lua libraries that can't be compared with Redis, or that must be the same in all pods."""

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.support.cluster import cluster
from tests.support.resp import Client, connected

WITH_GAPS = "{" + ", ".join(f"[{2**power}] = 1" for power in range(30)) + "}"
"""A table whose length is 2^29 for Lua."""


@pytest.fixture(scope="module")
def pods() -> Iterator[list[Client]]:
    with cluster([["--redis-port=0", "--thread-stack-bytes=128Ki"]] * 3) as nodes, ExitStack() as stack:
        yield [stack.enter_context(connected(node.redis_port)) for node in nodes]


def test_json_null_has_the_same_text_in_all_pods(pods: list[Client]) -> None:
    assert [pod.ask("EVAL", "return tostring(cjson.decode('null'))", 0) for pod in pods] == [b"userdata: (nil)"] * 3


def test_json_null_keeps_no_state_for_the_next_script(pods: list[Client]) -> None:
    assert pods[0].ask("EVAL", "return type(getmetatable(cjson.null))", 0) == b"boolean"


def test_seed_gives_the_numbers_of_redis_in_all_pods(pods: list[Client]) -> None:
    script = "local t = {} for seed = 1, 5 do math.randomseed(seed) t[seed] = math.random(100) end return t"
    assert [pod.ask("EVAL", script, 0) for pod in pods] == [[5, 92, 79, 66, 53]] * 3


def test_seed_does_not_outlast_its_script(pods: list[Client]) -> None:
    script = "local number = math.random(2^30) math.randomseed(1) return number"
    assert len({pods[0].ask("EVAL", script, 0) for _ in range(5)}) > 2


def test_table_with_a_key_beyond_32_bits_is_a_json_object(pods: list[Client]) -> None:
    assert pods[0].ask("EVAL", "return cjson.encode({[1798761600123] = true})", 0) == b'{"1798761600123":true}'


@pytest.mark.parametrize(
    "call",
    [
        "table.insert({}, -2^31, 1)",
        "table.insert({}, 2^31, 1)",
        f"table.insert({WITH_GAPS}, 1, 1)",
        f"table.remove({WITH_GAPS}, 1)",
        f"table.sort({WITH_GAPS}, rawequal)",
        f"table.foreachi({WITH_GAPS}, redis.debug)",
    ],
    ids=lambda call: call.replace(WITH_GAPS, "gaps"),
)
def test_walk_that_the_time_limit_could_not_stop_is_refused(pods: list[Client], call: str) -> None:
    assert str(pods[0].ask("EVAL", call, 0)).startswith("-ERR user_script:1: too many table positions")


@pytest.mark.parametrize("walk", ["foreach", "foreachi"])
def test_endless_recursion_through_a_walk_is_an_error_and_no_crash(pods: list[Client], walk: str) -> None:
    reply = pods[0].ask("EVAL", f"local function f() table.{walk}({{1}}, f) end f()", 0)
    assert str(reply).startswith("-ERR C stack overflow")
