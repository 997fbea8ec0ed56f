"""The limits of scripts count CPU time and live data, warn before they are hit, and bound the node's memory."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
import requests

from gossip.frontends.redis.scripts import limits
from gossip.frontends.redis.scripts.engine import ScriptEngine
from gossip.frontends.redis.scripts.limits import Budget, ScriptStopped
from gossip.net.blocking import blocking_allowed
from gossip.net.errors import NeedsThread
from tests.support.cluster import cluster
from tests.support.margins import assert_below
from tests.support.mentions import Mentions
from tests.support.nodes import RunningNode, wait_until
from tests.support.resp import connected

pytestmark = pytest.mark.cpu

HOLD = "local t = {} for i = 1, tonumber(ARGV[1]) do t[i] = string.rep('x', 2^16) .. i end "
"""Holds ARGV[1] strings of 64 KiB."""
INCREMENT = "local n = redis.call('INCR', KEYS[1]) return n"
"""Makes no tail call, which would turn the script's variables into garbage."""


@pytest.fixture(scope="module")
def nodes() -> Iterator[list[RunningNode]]:
    """The first node has the highest time limit, for slow machines, and the last has a low one."""
    flags = ["--script-cpu-seconds=20"], [], ["--script-cpu-seconds=0.5"]
    with cluster([["--redis-port=0", *own] for own in flags], fast_gossip=False) as running:
        yield running
        assert not any("Traceback" in node.log for node in running)


@pytest.fixture
def scale(is_full_run: bool) -> int:
    return 10 if is_full_run else 1


def ask(node: RunningNode, *words: bytes | str | int, seconds: float = 20) -> object:
    with connected(node.redis_port, seconds) as client:
        return client.ask(*words)


def code_of(reply: object) -> str:
    return str(reply).partition(" ")[0]


def peak_mebibytes(node: RunningNode) -> float:
    status = dict(line.split(":") for line in Path(f"/proc/{node.process.pid}/status").read_text().splitlines())
    return int(status["VmHWM"].split()[0]) / 1024


def run(source: bytes, cpu_seconds: float, run_command=lambda request: 1) -> bytes:
    engine = ScriptEngine(cpu_seconds=cpu_seconds)
    return engine.run(engine.load(source), ([], []), run_command, False, Budget())


# Time


def test_time_without_cpu_does_not_count() -> None:
    assert run(b"redis.call('PING') return redis.call('PING')", 0.1, lambda request: time.sleep(0.15) or 1) == b":1\r\n"


def test_script_that_gets_too_little_cpu_is_stopped_by_the_wall_clock(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_SCRIPT_WALL_SECONDS", 0.1)
    with pytest.raises(ScriptStopped, match=r"^TIMEOUT .* after 0\.1 s, .* or give the pod more CPU$"):
        run(b"while true do redis.call('PING') end", 20, lambda request: time.sleep(0.05))


def test_scripts_of_a_transaction_share_the_time_limit() -> None:
    engine, budget = ScriptEngine(cpu_seconds=0.1), Budget()
    script = engine.load(b"return 1")
    with pytest.raises(ScriptStopped, match=r"^TIMEOUT .* 0\.1 s of CPU time"):
        all(engine.run(script, ([], []), print, False, budget) for _ in range(10**6))


def test_loop_of_slow_library_calls_is_stopped_at_the_limit() -> None:
    setup = b"local s = string.rep('x', 2^19) "
    started = time.thread_time()
    run(setup + b"for i = 1, 20 do s:upper() end", 20)
    call_seconds = (time.thread_time() - started) / 20
    started = time.thread_time()
    with pytest.raises(ScriptStopped, match=r"^TIMEOUT"):
        run(setup + b"while true do s:upper() end", 20 * call_seconds)
    assert_below((time.thread_time() - started) / call_seconds, 80, "calls' worth of CPU time, with a limit of 20")


def test_each_node_stops_scripts_at_its_own_limit_and_warns(nodes: list[RunningNode]) -> None:
    reply = ask(nodes[2], "EVAL", "redis.call('SET', KEYS[1], 1) while true do end", 1, "lost")
    assert str(reply) == Mentions("-TIMEOUT ", "0.5 s of CPU time")
    assert [ask(node, "GET", "lost") for node in nodes] == [None] * 3
    wait_until(lambda: "limit=script_time" in nodes[2].log)


def test_scripts_stuck_in_a_c_function_stall_neither_other_keys_nor_health_checks() -> None:
    stuck = "redis.log(redis.LOG_WARNING, 'stuck') return string.find(string.rep('a', 9999), '.-.-.-.-.-.-b')"
    with RunningNode("--redis-port=0") as node, ExitStack() as stack:
        other, *callers = (stack.enter_context(connected(node.redis_port)) for _ in range(5))
        callers[0].send([("EVAL", stuck, 1, "stuck")])
        wait_until(lambda: "text=stuck" in node.log)
        assert other.ask("EVAL", "return redis.call('INCR', KEYS[1])", 1, "n") == 1
        for caller in callers[1:]:
            caller.send([("EVAL", stuck, 0)])
        wait_until(lambda: code_of(other.ask("EVAL", "return 1", 0)) == "-BUSY")
        assert other.pipeline([("HSET", "h", "f", 1), ("GET", "n")]) == [1, b"1"]
        assert requests.get(f"{node.health_url}/healthz", timeout=20).status_code == 200


# Memory


def test_script_with_much_live_data_calls_many_commands(nodes: list[RunningNode], scale: int) -> None:
    """A full collection for each command would take over 5 ms."""
    script = """
        local t = {} for i = 1, 90000 do t[i] = {i, i} end
        for i = 1, tonumber(ARGV[1]) do redis.call('GET', KEYS[1]) end
        return redis.call('SET', KEYS[1], #t)
    """
    assert ask(nodes[0], "EVAL", script, 1, "pairs", 5_000 * scale) == "+OK"
    assert [ask(node, "GET", "pairs") for node in nodes] == [b"90000"] * 3


@pytest.mark.parametrize("held_strings", [0, 32, 200])
def test_garbage_does_not_count(nodes: list[RunningNode], scale: int, held_strings: int) -> None:
    script = HOLD + "local n = 0 for i = 1, tonumber(ARGV[3]) do n = n + #(ARGV[2] .. i % 10) redis.call('PING') end"
    reply = ask(nodes[0], "EVAL", script + " return {#t, n}", 0, held_strings, bytes(999_999), 100 * scale)
    assert reply == [held_strings, 10**8 * scale]


def test_memory_limit_warns_before_it_stops_a_script(nodes: list[RunningNode]) -> None:
    script, warning = HOLD + INCREMENT, "limit=script_memory"
    assert ask(nodes[1], "EVAL", script, 1, "held", 240) == 1  # 15 MiB
    wait_until(lambda: warning in nodes[1].log)
    assert code_of(ask(nodes[1], "EVAL", script, 1, "held", 300)) == "-OOM"
    assert [ask(node, "GET", "held") for node in nodes] == [b"1"] * 3


def test_scripts_behind_a_large_one_in_its_transaction_need_no_further_run() -> None:
    engine, runs = ScriptEngine(), 0
    script = engine.load(HOLD.encode() + b"return redis.call('PING')")
    replies = None
    while replies is None:
        runs, budget = runs + 1, Budget()
        with suppress(NeedsThread), blocking_allowed(True):
            replies = [engine.run(script, ([b"%d" % n], [b"80"]), lambda _: 1, False, budget) for n in range(5)]
    assert (replies, runs) == ([b":1\r\n"] * 5, 2)


def test_many_scripts_at_the_memory_limit_fit_into_the_nodes_memory(scale: int) -> None:
    script = HOLD + INCREMENT
    with cluster([["--redis-port=0"]] * 3, fast_gossip=False) as nodes, ThreadPoolExecutor(12 * scale) as pool:
        before = peak_mebibytes(nodes[0])
        sizes = [240, 1_000] * 6 * scale
        replies = [
            *pool.map(lambda n: ask(nodes[0], "EVAL", script, 1, f"k{n}", sizes[n], seconds=120), range(len(sizes)))
        ]
        assert_below(peak_mebibytes(nodes[0]) - before, 80, "MiB of growth of the peak memory")
        assert 1 in replies
        for number, reply in enumerate(replies):
            # A slow machine may not give each script its turn in time.
            assert code_of(reply) in ("-OOM" if number % 2 else "1", "-BUSY")
            assert ask(nodes[2], "GET", f"k{number}") == (b"1" if reply == 1 else None)
