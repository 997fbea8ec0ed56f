"""A script can't exceed its limits, leave its sandbox, or stall the node, and its side effects happen once."""

import hashlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.support.mentions import Mentions
from tests.support.nodes import RunningNode, wait_until
from tests.support.resp import Client, connected

WRITE = "redis.call('SET', 'written', 1) redis.call('PUBLISH', 'c', 'lost') "
SPIN = "local function spin() while true do end end "


@pytest.fixture(scope="module")
def node() -> Iterator[RunningNode]:
    with RunningNode("--redis-port=0", "--thread-stack-bytes=128Ki") as running:
        yield running
        assert running.process.poll() is None
        assert "Traceback" not in running.log


@pytest.fixture
def client(node: RunningNode) -> Iterator[Client]:
    with connected(node.redis_port) as connection:
        connection.ask("FLUSHALL")
        yield connection


@pytest.fixture(scope="module")
def hasty_node() -> Iterator[RunningNode]:
    with RunningNode("--redis-port=0", "--script-cpu-seconds=200ms") as running:
        yield running
        assert "Traceback" not in running.log


@pytest.fixture
def hasty(hasty_node: RunningNode) -> Iterator[Client]:
    with connected(hasty_node.redis_port) as connection:
        yield connection


def code_of(reply: object) -> str:
    return str(reply).partition(" ")[0]


@pytest.mark.parametrize(
    "script",
    [
        SPIN + "while true do pcall(spin) end",
        SPIN + "xpcall(spin, spin) return 1",
        SPIN + "xpcall(error, spin) return 1",
        "while true do pcall(redis.pcall, 'GET', 'k') end",
        SPIN + "while true do pcall(string.gsub, 'a', 'a', spin) end",
        "local s = string.rep('x', 2^22) while true do s:upper() end",
    ],
)
def test_endless_script_is_stopped_and_writes_nothing(hasty: Client, script: str) -> None:
    assert hasty.ask("EVAL", WRITE + script, 1, "written") == Mentions(
        "-TIMEOUT ", "0.2 s", "written nothing", "SCRIPT_CPU_SECONDS"
    )
    assert hasty.ask("EVAL", "return redis.call('EXISTS', 'written')", 0) == 0


@pytest.mark.parametrize(
    "script",
    [
        "return string.rep('x', 2^30)",
        "local s = 'x' pcall(function() while true do s = s .. s end end) return 1",
        "local s = 'x' xpcall(function() while true do s = s .. s end end, type) return 1",
        "local t = {} for i = 1, 5000 do t[i] = ARGV[1] end return redis.pcall('MGET', unpack(t))",
        "local t = {} for i = 1, 5000 do t[i] = 'big' end return #redis.pcall('MGET', unpack(t))",
        "for i = 1, 5000 do redis.pcall('SET', i, ARGV[1]) end",
        "for i = 1, 5000 do redis.pcall('PUBLISH', 'c', ARGV[1]:sub(1, 50000)) end",
        "local t = {} for i = 1, 5000 do t[i] = redis.pcall('GET', 'big') .. i end",
        "local t = {} for i = 1, 5000 do t[i] = ARGV[1] end return t",
    ],
)
def test_script_that_takes_too_much_memory_is_stopped_and_writes_nothing(client: Client, script: str) -> None:
    client.ask("SET", "big", bytes(10**6))
    assert code_of(client.ask("EVAL", WRITE + script, 2, "written", "big", bytes(10**6))) == "-OOM"
    assert client.ask("KEYS", "*") == [b"big"]


def test_stopped_scripts_free_their_memory(node: RunningNode, client: Client) -> None:
    client.ask("SET", "big", bytes(10**6))
    script = "local t = {} for i = 1, 5000 do t[i] = redis.call('GET', KEYS[1]) .. i end"
    client.pipeline([("EVAL", script, 1, "big")] * 10)
    status = dict(line.split(":") for line in Path(f"/proc/{node.process.pid}/status").read_text().splitlines())
    assert int(status["VmHWM"].split()[0]) < 120 * 1024


def test_stopped_script_fails_its_whole_transaction(hasty: Client) -> None:
    commands = [("MULTI",), ("SET", "a", 1), ("EVAL", "while true do end", 0), ("EXEC",), ("GET", "a")]
    *_, reply, value = hasty.pipeline(commands)
    assert (code_of(reply), value) == ("-TIMEOUT", None)


def test_script_that_outgrows_its_interpreter_takes_effect_once(client: Client) -> None:
    large = ("EVAL", "local n = redis.call('INCR', KEYS[1]) return n + #string.rep('x', ARGV[1])", 1, "n")
    assert client.pipeline([("INCR", "n"), (*large, 5_000_000), ("INCR", "n")]) == [1, 5_000_002, 3]
    transaction = [("MULTI",), ("INCR", "n"), (*large, 5_100_000), (*large, 5_200_000), ("EXEC",)]
    assert client.pipeline(transaction)[-1] == [4, 5_100_005, 5_200_006]


def test_script_whose_code_outgrows_a_small_interpreter_runs(client: Client) -> None:
    assert client.ask("EVAL", "local t = {" + "function() end," * 50_000 + "} return #t", 0) == 50_000


@pytest.mark.parametrize("count", [998, 999, 7_996, 7_997, 7_998, 7_999])
def test_command_takes_as_many_items_as_unpack_returns(client: Client, count: int) -> None:
    script = """
        local t = {} for i = 1, tonumber(ARGV[1]) do t[i] = i end
        return {redis.call('SADD', KEYS[1], unpack(t)), redis.pcall('SREM', KEYS[1], 0, 0, unpack(t))}
    """
    assert client.ask("EVAL", script, 1, "set", count) == [count, count]


@pytest.mark.parametrize(
    "script",
    [
        "local function f() return 1 + f() end return f()",
        "local function f() assert(pcall(f)) end f()",
        "return setmetatable({}, {__index = function(t, k) redis.call('GET', 'k') return t[k + 1] end})[1]",
        """
        local t = setmetatable({}, {__index = function(t, k) return k > 170 and redis.call('KEYS', 1) or t[k + 1] end})
        local function f(n) if n == 0 then error(t[1]) end string.gsub('a', 'a', function() f(n - 1) end) end f(4)
        """,
        "local function f() return tostring(setmetatable({}, {__tostring = f})) .. '' end f()",
        "local function f() string.gsub('a', 'a', f) end f()",
        "local function f() table.sort({1, 2}, f) end f()",
        "return string.find(string.rep('a', 10^5), string.rep('a?', 10^5))",
        "return unpack({}, -2^31, 2^31 - 1)",
        "return " + "function() return " * 300,
        "return " + "(" * 300,
    ],
)
def test_deep_recursion_is_an_error_and_no_crash(client: Client, script: str) -> None:
    assert code_of(client.ask("EVAL", script, 0)) == "-ERR"


def test_script_reaches_no_code_loading_files_or_python(client: Client) -> None:
    for name in ("python", "os", "io", "debug", "package", "require", "dofile", "getfenv", "setfenv", "newproxy"):
        assert f"nonexistent global variable '{name}'" in str(client.ask("EVAL", f"return {name}", 0))
    for name in ("load", "loadstring", "coroutine", "collectgarbage"):
        assert code_of(client.ask("EVAL", f"return {name}", 0)) == "-UNSUPPORTED"
    hidden = "return {string.dump == nil, ('').dump == nil, not getmetatable(''), not getmetatable(_G)}"
    assert client.ask("EVAL", hidden, 0) == [1, 1, 1, 1]
    assert str(client.ask("EVAL", b"\x1bLuaQ\0\1\4\x08\4\x08\0", 0)).endswith("must be source code, not bytecode")


def test_script_leaves_no_state_for_the_next(client: Client) -> None:
    script = """
        local seen = {rawget(_G, 'left') or 0, redis.left or 0, string[1] or 0, #KEYS, redis.call('GET', 'k') == false}
        rawset(_G, 'left', 1) rawset(redis, 'left', 1) table.insert(string, 1) KEYS[1] = 1 redis.setresp(3)
        rawset(redis, 'call', type)
        return seen
    """
    assert client.pipeline([("EVAL", script, 0)] * 3) == [[0, 0, 0, 0, 1]] * 3


def test_script_with_undeclared_keys_publishes_once_after_its_writes(node: RunningNode, client: Client) -> None:
    script = "local n = redis.call('PUBLISH', 'c', 'm') redis.call('INCR', redis.call('INCR', 'a')) return n"
    with connected(node.redis_port) as subscriber:
        subscriber.ask("SUBSCRIBE", "c")
        client.ask("EVAL", WRITE + "return string.rep('x', 2^30)", 0)
        assert client.ask("EVAL", script, 0) == 1
        assert client.pipeline([("MULTI",), ("PUBLISH", "c", "n"), ("EVAL", script, 0), ("EXEC",)])[3] == [1, 1]
        client.ask("PUBLISH", "c", "end")
        assert [subscriber.read()[2] for _ in range(4)] == [b"m", b"n", b"m", b"end"]
    assert client.ask("MGET", "a", 1, 2) == [b"2", b"1", b"1"]


def test_command_that_a_script_swallows_is_logged(node: RunningNode, client: Client) -> None:
    assert client.ask("EVAL", "redis.pcall('ZPOPMIN', 'z') return 1", 0) == 1
    wait_until(lambda: 'msg="command refused" protocol=redis command=zpopmin error="UNSUPPORTED' in node.log)


def test_missing_library_is_refused_and_logged() -> None:
    refusal = "UNSUPPORTED Gossipcar's scripts have no 'cmsgpack'"
    with RunningNode("--redis-port=0") as node, connected(node.redis_port) as client:
        assert str(client.ask("EVAL", "return cmsgpack.pack(1)", 0)).startswith(f"-{refusal}")
        wait_until(lambda: f'command=eval error="{refusal}' in node.log)


def test_script_cache_keeps_the_recently_used_scripts(client: Client) -> None:
    used, unused = client.pipeline([("SCRIPT", "LOAD", "return 'used'"), ("SCRIPT", "LOAD", "return 'unused'")])
    assert used == hashlib.sha1(b"return 'used'").hexdigest().encode()
    for number in range(5):
        client.pipeline([("SCRIPT", "LOAD", f"return {number} --" + "x" * 10**6), ("EVALSHA", used, 0)])
    assert client.ask("SCRIPT", "EXISTS", used, unused) == [1, 0]
    assert code_of(client.ask("EVALSHA", unused, 0)) == "-NOSCRIPT"


def test_eval_evicts_only_the_scripts_of_eval(client: Client) -> None:
    client.pipeline([("EVAL", "return 'sent'", 0), ("EVAL", "return 'both'", 0)])
    loaded, both = client.pipeline([("SCRIPT", "LOAD", "return 'loaded'"), ("SCRIPT", "LOAD", "return 'both'")])
    client.pipeline([("EVAL", f"return {number} --" + "y" * 10**6, 0) for number in range(5)])
    assert client.ask("SCRIPT", "EXISTS", loaded, both, hashlib.sha1(b"return 'sent'").hexdigest()) == [1, 1, 0]


@pytest.mark.parametrize(
    "slow",
    ["while true do end", "return string.find(string.rep('a', 9999), '.-.-.-.-.-.-b')"],
    ids=["endless loop", "pattern that the time limit can't stop"],
)
def test_slow_script_leaves_its_group_and_delays_no_other_command(slow: str) -> None:
    with RunningNode("--redis-port=0") as node, connected(node.redis_port) as client:
        quick = "return redis.call('INCR', KEYS[1])"
        client.send([("EVAL", quick, 1, "n"), ("EVAL", "redis.call('INCR', KEYS[1]) " + slow, 1, "slow")])
        assert client.read() == 1
        with connected(node.redis_port) as other:
            assert other.pipeline([("EVAL", quick, 1, "n"), ("GET", "slow")]) == [2, None]


def test_script_that_is_too_slow_for_a_group_takes_effect_once(client: Client) -> None:
    slow = "local n = redis.call('INCR', KEYS[1]) for i = 1, 3e6 do end return n"
    assert client.pipeline([("EVAL", slow, 1, "n")] * 3 + [("INCR", "n")]) == [1, 2, 3, 4]


def test_concurrent_scripts_get_their_own_replies(node: RunningNode) -> None:
    def count(key: int) -> list[object]:
        with connected(node.redis_port) as client:
            return client.pipeline([("EVAL", "return {KEYS[1], redis.call('INCR', KEYS[1])}", 1, f"own{key}")] * 30)

    with ThreadPoolExecutor(8) as pool:
        assert [*pool.map(count, range(8))] == [[[b"own%d" % key, n] for n in range(1, 31)] for key in range(8)]


def test_lua_is_loaded_at_the_first_script() -> None:
    with RunningNode("--redis-port=0") as node, connected(node.redis_port) as client:
        maps = Path(f"/proc/{node.process.pid}/maps")
        assert (client.ask("SET", "k", 1), "lua51" in maps.read_text()) == ("+OK", False)
        assert (client.ask("EVAL", "return 1", 0), "lua51" in maps.read_text()) == (1, True)


def test_bare_python_refuses_scripts_by_naming_the_extra() -> None:
    with RunningNode("--redis-port=0", python_flags=["-S"]) as node, connected(node.redis_port) as client:
        refusal = Mentions("-UNSUPPORTED ", "pip install lupa")
        commands = [("EVAL", "return 1", 0), ("EVALSHA", "0" * 40, 0), ("SCRIPT", "LOAD", ""), ("HSET", "h", "f", 1)]
        assert client.pipeline(commands) == [refusal, refusal, refusal, 1]
