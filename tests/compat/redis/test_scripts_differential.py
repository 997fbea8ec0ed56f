"""Scripts, WATCH and transactions get the same bytes from three nodes as from Redis, in RESP2 and RESP3."""

import hashlib
import json
import os
import socket
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from tests.compat.redis.lua_calls import FUNCTIONS, generate_calls, generate_results, script_for
from tests.support.resp import Servers, connected, encode

SEED = int(os.environ.get("DIFFERENTIAL_SEED", "0"))
END = b"$10\r\nend-of-run\r\n"

Step = tuple[int, Sequence[Sequence[object]]]
"""The number of a pod, and the commands that its client sends at once."""


def play(servers: Servers, steps: Sequence[Step], protocol: int = 2) -> list[bytes]:
    """Returns the raw replies to each step, on an empty map. Each pod has one connection."""

    def ask(pod: int, commands: Sequence[Sequence[object]]) -> bytes:
        clients[pod].sendall(b"".join(encode(*words) for words in [*commands, ("ECHO", "end-of-run")]))
        replies = b""
        while not replies.endswith(END):
            replies += clients[pod].recv(65536) or pytest.fail("the server has closed the connection")
        return replies.removesuffix(END).replace(b"user_script:?", b"user_script:1")  # the line of a tail call

    with ExitStack() as stack:
        clients = [stack.enter_context(socket.create_connection(("127.0.0.1", port), 30)) for port in servers.ports]
        for pod in range(len(clients)):
            ask(pod, [("HELLO", protocol), ("SCRIPT", "FLUSH")])
        ask(0, [("FLUSHALL",)])
        return [ask(*step) for step in steps]


def assert_same(servers: Servers, reference: Servers, steps: Sequence[Step], protocol: int = 2) -> None:
    replies = zip(steps, play(servers, steps, protocol), play(reference, steps, protocol), strict=True)
    differences = [f"{step}\n  nodes: {ours}\n  Redis: {theirs}" for step, ours, theirs in replies if ours != theirs]
    if differences:
        pytest.fail("\n".join(differences), pytrace=False)


def scripts(lines: str, *keys_and_args: object) -> list[Step]:
    """Returns a step for each line, which is a script. The pods take turns."""
    rest = keys_and_args or (0,)
    return [(number % 3, [("EVAL", line.strip(), *rest)]) for number, line in enumerate(lines.strip().splitlines())]


def sha(script: str) -> str:
    return hashlib.sha1(script.encode()).hexdigest()


RESULTS = r"""
    return
    return nil
    return true
    return false
    return {1, -3.99, 1e15, 2^53, '', 'a\r\n\0\255', true, false, {}, {{2}}, nil, 'unreached'}
    return {a = 1}
    return 1, 2
    return function() end
    return cjson.null
    return {ok = 'two\r\nlines'}
    return {err = 'MINE two\r\nlines'}
    return {1, {err = 'MINE inner'}, {ok = 'inner'}}
    return {ok = 1, err = 2, 3}
    return {double = 3.25}
    return {map = {a = {1}}}
    return {set = {a = true}}
    redis.setresp(3) return {true, false}
    return setmetatable({}, {__index = function() return 1 end})
    return redis.status_reply('FINE')
    return redis.error_reply('MINE it has failed')
    return redis.error_reply('-MINE it has failed')
    return redis.error_reply('failed')
    return redis.error_reply(1)
    return {redis.sha1hex(''), redis.sha1hex('abc'), redis.sha1hex(12)}
    return {redis.replicate_commands(), redis.LOG_WARNING, redis.REPL_ALL, _VERSION, type(_G.redis)}
    redis.log(redis.LOG_DEBUG, 'a', 1) redis.set_repl(redis.REPL_ALL) return 1
    return {('a-b'):gsub('-', '+'), ('%5.2f'):format(1 / 3), ('x'):rep(3), ('k=1'):match('(%w)=(%d)')}
    local t = {3, 1, 2} table.sort(t, function(a, b) return a > b end) return {table.concat(t, ','), unpack(t, 2)}
    local words = {} for word in string.gmatch('a b', '%a') do table.insert(words, word) end return words
    local n = math.random(5, 6) return n == 5 or n == 6
    return {pcall(function() return 1, 2 end)}
    return {pcall(error, 'caught')}
    return {xpcall(function() error('a', 0) end, function(text) return text .. 'b' end)}
"""

CALLS = r"""
    return {KEYS, ARGV}
    return redis.call('get', KEYS[1]) == false
    return redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', 100000)
    return redis.call('SET', KEYS[1], ARGV[1], 'NX')
    return {redis.call('SET', KEYS[1], 'a', 'KEEPTTL').ok, redis.call('PTTL', KEYS[1]) > 0}
    return redis.call('MGET', KEYS[1], KEYS[2], 'undeclared')
    redis.call('SET', 'undeclared', 1e15) return redis.call('INCRBY', 'undeclared', 2) + 0.5
    redis.call('MSET', 'a', 0.1, 'b', -3, 'c', 2^63) return redis.call('MGET', 'a', 'b', 'c', 'undeclared')
    redis.call('HSET', KEYS[2], 'f', 1) return redis.call('HGETALL', KEYS[2])
    redis.setresp(3) return {redis.call('HGETALL', KEYS[2]).map.f, redis.call('GET', 'none') == nil}
    redis.setresp(3) redis.call('SADD', 's', 'm') return redis.call('SMEMBERS', 's')
    return redis.call('TYPE', KEYS[2])
    return redis.call('KEYS', 'undecl*')
    return redis.call('GET', KEYS[2])
    return redis.pcall('GET', KEYS[2])
    return {pcall(redis.call, 'INCR', KEYS[1])}
    return redis.pcall('RENAME', 'none', 'other').err
    redis.call('SET', 'kept', 1) redis.call('INCR', KEYS[1]) redis.call('SET', 'kept', 2)
    redis.call('INCR', 'kept') error('mine')
    return redis.call('GET', 'kept')
    redis.call('SELECT', 2) redis.call('SET', KEYS[1], 'two') return redis.call('GET', KEYS[1])
    return redis.call('GET', KEYS[1])
    return {#redis.call('TIME'), redis.call('PING'), redis.call('ECHO', 'e'), redis.call('PUBLISH', 'c', 'm')}
    return string.find(redis.call('INFO', 'server'), 'redis_version:', 1, true) > 0
    return redis.call('DEL', unpack(KEYS))
"""

ERRORS = r"""
    return +
    error('mine')
    error({err = 'MINE with a code'})
    error(redis.error_reply('MINE with a code'))
    return nil + 1
    return unknown
    unknown = 1
    redis.call = 1
    string.rep = 1
    return os.time()
    return redis.call()
    return redis.call('GET')
    return redis.call('GET', {})
    return redis.call('GET', nil)
    return redis.call('MULTI')
    return redis.call('SUBSCRIBE', 'c')
    return redis.call('EVAL', 'return 1', 0)
    return redis.pcall('SELECT', 99)
    return redis.sha1hex()
    redis.setresp(4)
    redis.log(1)
    redis.log(9, 'a')
"""

JSON = r"""
    return cjson.encode({1, 'a', true, cjson.null, {}, {a = {b = 0.1}}, 1e15, 123456789012345, -0.5})
    return cjson.encode('"\\/\b\f\n\r\t\0\31\127\200é')
    return cjson.encode({[1] = 1, [4] = 4})
    return cjson.encode({[1.5] = 1})
    return cjson.encode({[0] = 1})
    return cjson.encode(nil)
    return cjson.encode({[1] = 1, [20] = 4})
    return cjson.encode({[true] = 1})
    return cjson.encode(0 / 0)
    return cjson.encode(type)
    local t = {} t[1] = t return cjson.encode(t)
    return {cjson.decode('null') == cjson.null, type(cjson.null), cjson.decode('[false,null,1]')}
    return cjson.decode(string.rep('[', 1001))
"""

JSON_TEXTS = r"""
    "\u00e9\u20ac\ud83d\ude00\u0000\/"  "\ud83d"  "\ude00"  "\u12"  "\x"  "open  1e3  -1.5E-2  +1  0x1F  01  -  .5  tru
    []  {}  [1,]  [1  [,]  {"a"}  {"a":}  {"a":1,}  {1:2}  {"a":1  [1]]  {"a":1,"a":2}  nul  Infinity
"""

# The differences that the manual lists under "Lua libraries". The generated calls avoid these, and no others.
LACKING = {"string.dump", "cjson.new", "cjson.encode_sparse_array", "cjson.encode_number_precision"}
LACKING |= {"cjson.encode_keep_buffer", "cjson.encode_max_depth", "cjson.decode_max_depth"}
LACKING |= {"cjson.encode_invalid_numbers", "cjson.decode_invalid_numbers"}
DIFFERENCES = [
    ("return (pcall(function() return cmsgpack end))", None, 1),
    ("return {(pcall(struct.size, 'y')), (pcall(struct.unpack, '', '', -1))}", [None, None], [1, 1]),
    ("local function nest(n) return n == 0 or select(2, pcall(nest, n - 1)) == true end return nest(90)", None, 1),
    ("return {next(math) ~= nil, rawget(_G, 'bit') ~= nil, getmetatable('') ~= false}", [None] * 3, [1] * 3),
    (
        "return {pcall(redis.acl_check_cmd, 'NOSUCH')}",
        [1, 1],
        [None, b"ERR Invalid command passed to redis.acl_check_cmd()"],
    ),
    (
        "return redis.pcall('NOSUCH')",
        "-ERR Unknown Redis command called from script: 'NOSUCH'",
        "-ERR Unknown Redis command called from script",
    ),
    (
        "return {pcall(function() return cjson.encode(type) end)}",
        [None, b"user_script:?: Cannot serialise function: type not supported"],
        [None, b"user_script:1: Cannot serialise function: type not supported"],
    ),
    (
        "local t = {} for i = 1, 4 do t[i .. string.rep('k', 40)] = 0 end return (cjson.encode(t):gsub('[^1-4]', ''))",
        b"4321",
        b"1432",
    ),
]


@pytest.mark.parametrize("protocol", [2, 3])
def test_results_and_replies_are_converted_alike(servers: Servers, reference: Servers, protocol: int) -> None:
    assert_same(servers, reference, [*scripts(RESULTS), *scripts(CALLS, 2, "k1", "k2", "v\r\n", "")], protocol)


def test_errors_have_the_same_text(servers: Servers, reference: Servers) -> None:
    second_line = (0, [("EVAL", "local a = 1\nredis.call('GET')", 0)])
    assert_same(servers, reference, [*scripts(ERRORS), second_line])


def test_cjson_behaves_alike(servers: Servers, reference: Servers) -> None:
    texts = [*JSON_TEXTS.split(), "", " [ 1 ,\t2\r\n] ", "[1 2]", '"a\nb"']
    round_trips = [(0, [("EVAL", "return cjson.encode(cjson.decode(ARGV[1]))", 0, text)]) for text in texts]
    assert_same(servers, reference, [*scripts(JSON), *round_trips])


def test_struct_rounds_and_limits_numbers_alike(servers: Servers, reference: Servers) -> None:
    numbers = "0 -0.0 0.1 1/3 1e-7 1e-40 1e-45 7e-46 5e-324 2.3e-308 1e-310 16777217 16777219 2^25-1 3.4028235e38"
    numbers += " 3.4028236e38 1e100 -1e308 1/0 -1/0 2^53-1"
    floats = (
        "local s = struct.pack('>f<d', {0}, {0}) return {{s, string.format('%.17g %.17g', struct.unpack('>f<d', s))}}"
    )
    lines = """
        return {struct.pack('L>l', 2^64 - 2^11, -2^63), struct.pack('i3I5i16', -2, 2^39 + 1, -2), struct.pack('i0', 1)}
        return string.format('%.17g %.17g', struct.unpack('L>l', string.rep('\\255', 7) .. '\\127\\128' .. 'abcdefg'))
        return {struct.unpack('i3I5I9', string.rep('\\254', 14) .. '\\0\\0\\0')}
        return {struct.unpack('!BH', 'abcdef', 2)}
        return {pcall(struct.unpack, 'B', 'ab', 3)}
        local nan = struct.unpack('d', struct.pack('d', 0/0)) return nan ~= nan
        local t, v = struct.unpack('dLc0', struct.pack('dLc0', 1798761600123, 3, 'ann')) return {t, v}
        return #struct.pack('Lc0', 2^19, string.rep('x', 2^19))
        return {select(2, pcall(struct.pack, 'i33', 1)), select(2, pcall(struct.size, 'c99999999999'))}
        return {pcall(struct.size, '!3')}
    """
    assert_same(servers, reference, [*scripts("\n".join(map(floats.format, numbers.split()))), *scripts(lines)])


def test_generated_library_calls_have_the_same_outcome(servers: Servers, reference: Servers, is_full_run: bool) -> None:
    calls, differences = generate_calls(SEED, 60_000 if is_full_run else 6_000), {}
    with ExitStack() as stack:
        *nodes, redis = (stack.enter_context(connected(port)) for port in (*servers.ports, reference.ports[0]))
        assert (nodes[0].ask("FLUSHALL"), redis.ask("FLUSHALL")) == ("+OK", "+OK")
        for at in range(0, len(calls), 100):
            batch = calls[at : at + 100]
            outcomes = [client.ask("EVAL", script_for(batch), 0) for client in (nodes[at % 3], redis)]
            assert all(isinstance(outcome, list) for outcome in outcomes), outcomes
            for (name, source), ours, theirs in zip(batch, *outcomes, strict=True):
                if ours != theirs:
                    differences.setdefault(name, []).append(f"{source}\n  nodes: {ours}\n  Redis: {theirs}")
    if differences:
        report = (f"{name}, {len(found)} times, as in:\n{min(found, key=len)}" for name, found in differences.items())
        pytest.fail("\n".join(report), pytrace=False)


@pytest.mark.parametrize("protocol", [2, 3])
def test_generated_results_are_converted_alike(
    servers: Servers, reference: Servers, protocol: int, is_full_run: bool
) -> None:
    lines = "\n".join(generate_results(SEED, 2_000 if is_full_run else 200))
    assert_same(servers, reference, scripts(lines), protocol)


def test_large_arguments_have_the_same_outcome(servers: Servers, reference: Servers) -> None:
    rows = [{"id": number, "name": f"é/{number}", "tags": ["a", None], "x": number / 7} for number in range(12_500)]
    megabyte = json.dumps(rows)
    round_trip = "return redis.sha1hex(cjson.encode(cjson.decode(ARGV[1])))"
    lines = """
        local t = {} for i = 1, 7999 do t[i] = i end return {select('#', unpack(t)), bit.bxor(unpack(t))}
        local t = {} for i = 1, 8000 do t[i] = i end return {pcall(unpack, t)}
        return {unpack({[2^30] = 1}, 2^30, 2^30), #string.rep('', 2^20), #string.rep('ab', 2^19):gsub('b', '')}
        local t = {} for i = 1, 10^5 do table.insert(t, i * 7919 % 10^5) end table.sort(t) return table.remove(t, 9)
        return #cjson.encode(cjson.decode(string.rep('[', 1000) .. string.rep(']', 1000)))
    """
    assert_same(servers, reference, [(1, [("EVAL", round_trip, 0, megabyte)]), *scripts(lines)])


def test_each_library_name_of_redis_is_compared_or_lacking(servers: Servers, reference: Servers) -> None:
    list_names = """
        local names = {}
        for _, library in ipairs({'math', 'string', 'table', 'bit', 'cjson', 'struct', 'redis'}) do
            for name, value in pairs(_G[library]) do table.insert(names, {library .. '.' .. name, type(value)}) end
        end
        return names
    """
    with connected(reference.ports[0]) as redis:
        types = {name.decode(): kind for name, kind in redis.ask("EVAL", list_names, 0)}
    assert {name for name, kind in types.items() if kind == b"function"} - {*FUNCTIONS} == LACKING
    constants = (name for name, kind in types.items() if kind != b"function" and "REDIS_VERSION" not in name)
    assert_same(servers, reference, scripts("\n".join(f"return tostring({name})" for name in constants)))


@pytest.mark.parametrize(("script", "ours", "theirs"), DIFFERENCES, ids=range(len(DIFFERENCES)))
def test_listed_difference_is_true(
    servers: Servers, reference: Servers, script: str, ours: object, theirs: object
) -> None:
    with connected(servers.ports[0]) as node, connected(reference.ports[0]) as redis:
        assert redis.ask("EVAL", script, 0) == theirs
        assert node.ask("EVAL", script, 0) == (theirs if servers.is_redis else ours)


def test_script_cache_and_variants_behave_alike(servers: Servers, reference: Servers) -> None:
    read, write = "return redis.call('GET', KEYS[1])", "return redis.call('SET', KEYS[1], 1)"
    commands = [
        *[("EVALSHA", sha(read), 1, "k"), ("SCRIPT", "EXISTS", sha(read), "x"), ("script", "load", read)],
        *[("EVALSHA", sha(read).upper(), 1, "k"), ("EVAL", write, 1, "k"), ("SCRIPT", "EXISTS", sha(write))],
        *[("EVAL_RO", read, 1, "k"), ("EVAL_RO", write, 1, "k"), ("EVALSHA_RO", sha(write), 1, "k")],
        *[("EVAL", read, -1), ("EVAL", read, 2, "k"), ("EVAL", read, "x"), ("EVAL", read), ("EVALSHA", "x", 0)],
        *[("EVAL", f"#!lua\n{write}", 1, "k"), ("EVAL", f"#!lua flags=no-writes\n{write} or 1", 1, "k")],
        *[("SCRIPT", "LOAD", "return +"), ("SCRIPT", "LOAD"), ("SCRIPT", "KILL"), ("SCRIPT", "FLUSH", "x")],
        *[("SCRIPT", "FLUSH", "ASYNC"), ("EVALSHA", sha(read), 1, "k")],
    ]
    assert_same(servers, reference, [(0, [command]) for command in commands])


def transaction(*commands: Sequence[object]) -> list[Sequence[object]]:
    return [("MULTI",), *commands, ("EXEC",)]


@pytest.mark.parametrize("protocol", [2, 3])
def test_watch_behaves_alike(servers: Servers, reference: Servers, protocol: int) -> None:
    changes = [
        *[("GET", "k"), ("DEL", "k"), ("SET", "k", 1), ("SET", "k", 1), ("SET", "k", 2, "NX"), ("INCR", "k")],
        *[("INCR", "k"), ("EXPIRE", "k", 1000), ("PERSIST", "k"), ("SET", "other", 1), ("DEL", "k")],
        *[("HSET", "k", "f", 1), ("RENAME", "k", "other"), ("EVAL", "redis.call('SET', 'k', 1)", 0), ("FLUSHDB",)],
    ]
    steps: list[Step] = []
    for number, change in enumerate(changes):
        steps += [(0, [("WATCH", "k", "unused")]), (number % 3, [change]), (0, transaction(("INCR", "runs")))]
    for between in ([("UNWATCH",)], [("MULTI",), ("DISCARD",)], transaction(), [("WATCH", "k")], [("EXEC",)]):
        steps += [(0, [("WATCH", "k")]), (1, [("SET", "k", 1)]), (0, between), (0, transaction(("INCR", "runs")))]
    steps += [
        (0, [("WATCH", "k"), ("SELECT", 1), ("SET", "k", 1), *transaction(("SELECT", 0), ("GET", "k"))]),
        (0, [("WATCH", "k"), *transaction(("WATCH", "k"), ("UNWATCH",), ("SET", "k", 2))]),
        (0, [("WATCH",), ("WATCH", "k"), ("SET", "k", 3), *transaction(("GET",)), *transaction(("GET", "k"))]),
    ]
    assert_same(servers, reference, steps, protocol)


def test_watch_loses_no_update_when_pods_compete(servers: Servers) -> None:
    def append(port: int) -> int:
        with connected(port) as client:
            commits = 0
            for _ in range(30):
                _, value = client.pipeline([("WATCH", "contested"), ("GET", "contested")])
                commits += client.pipeline(transaction(("SET", "contested", (value or b"") + b"x")))[-1] == ["+OK"]
            return commits

    with ThreadPoolExecutor(3) as pool, connected(servers.ports[0]) as client:
        commits = sum(pool.map(append, servers.ports))
        assert client.ask("EVAL", "return redis.call('STRLEN', KEYS[1])", 1, "contested") == commits > 0


def test_atomic_transactions_behave_alike(servers: Servers, reference: Servers) -> None:
    undeclared = "return redis.call('INCR', 'undeclared')"
    transactions = [
        transaction(("SET", "a", 1), ("GET", "a"), ("DEL", "a"), ("GET", "a")),
        transaction(("INCR", "n"), ("EXPIRE", "n", 1000), ("PERSIST", "n"), ("INCR", "n")),
        transaction(("SETNX", "a", "x"), ("INCR", "a"), ("PING",), ("HSET", "a", "f", 1), ("APPEND", "a", "y")),
        transaction(("HSET", "h", "f", 0), ("SELECT", 3), ("HSET", "h", "f", 3), ("SELECT", 99), ("HGET", "h", "f")),
        transaction(("SCRIPT", "LOAD", undeclared), ("EVALSHA", sha(undeclared), 0), ("EVALSHA", sha(undeclared), 0)),
        transaction(("EVALSHA", sha("none"), 0), ("EVAL", "error('mine')", 0), ("GETDEL", "n"), ("PUBLISH", "c", "m")),
        transaction(("SADD", "s", "m"), ("KEYS", "s*"), ("FLUSHDB",), ("SADD", "s", "n"), ("DBSIZE",)),
    ]
    state = [("HGET", "h", "f"), ("SELECT", 0), ("MGET", "a", "n", "undeclared"), ("HGET", "h", "f"), ("SMEMBERS", "s")]
    steps = [step for commands in transactions for step in ((0, commands), (0, state), (1, state))]
    assert_same(servers, reference, steps)
