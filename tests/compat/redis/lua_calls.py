"""Generates calls of the Lua libraries that scripts have, with ordinary, awkward and wrong arguments.

Two kinds of arguments are left out, because Redis has no single result for them:

- numbers that C converts to an integer although they don't fit, since the result depends on the CPU architecture;
- counts and positions on which Redis would run for minutes, run out of memory or, in some versions, crash.
"""

import json
import random
from collections.abc import Callable
from typing import NamedTuple

Argument = Callable[[random.Random], str]
"""Returns the Lua source of a random argument."""


class Call(NamedTuple):
    name: str
    source: str
    """A Lua function that makes the call, and returns its results and what it has changed."""


def quote(text: str) -> str:
    return "'" + "".join(chr(b) if 32 <= b < 127 and b not in b"'\\" else f"\\{b:03}" for b in text.encode()) + "'"


def one_of(*choices: str | Argument) -> Argument:
    def choose(rng: random.Random) -> str:
        choice = rng.choice(choices)
        return choice if isinstance(choice, str) else choice(rng)

    return choose


def words(sources: str) -> Argument:
    return one_of(*sources.split())


def joined(pieces: str, max_count: int) -> Argument:
    """A string of some of the `pieces`, which are separated by bars."""
    return lambda rng: quote("".join(rng.choices(pieces.split("|"), k=rng.randint(0, max_count))))


def table_of(item: Argument, key: Argument | None = None) -> Argument:
    def build(rng: random.Random) -> str:
        items = [f"[{key(rng)}] = {item(rng)}" if key else item(rng) for _ in range(rng.randrange(5))]
        return "{" + ", ".join(items) + "}"

    return build


WRONG = words("nil true false {} {1} type cjson.null '' 'x' '1x'")
SMALL = one_of(
    words("0 1 1 2 2 3 4 8 31 32 33 100 -1 -2 -5 0.5 1.5 2.5 2.9 -0.5 -1.5 '2' '0x10' '1e1' 2^32+2"), "' 3 '"
)
INTEGER = one_of(
    SMALL,
    words("2^31-1 2^31 -2^31 -2^31-1 2^32-1 2^32 2^40+5 2^51+3 2^52+1 2^53 -2^53 -2^52-7 2^62 1e10 1798761600123"),
    lambda rng: str(rng.randrange(1000)),
    lambda rng: str(rng.randrange(-(2**33), 2**33)),
)
NUMBER = one_of(
    INTEGER, words("0.1 1/3 1e-7 1e15 1e100 -1e308 5e-324 2^63 2^64 1/0 -1/0 0/0"), lambda r: str(r.random())
)
TEXT = one_of(joined('a|b|ab|A|1|42| |-|:|.|%|(|)|\r\n|\0|é|"|\\|/|\x7f', 6), SMALL)
PATTERN = joined("a|b|.|%d|%a|%s|%z|[ab]|[^a]|*|+|-|?|^|$|(.)|(%w+)|()|(|)|%|[|%1|%b()|%f[%w]|%f|\0", 3)
FORMAT = joined("%s|%d|%5.2f|%g|%.17g|%e|%q|%c|%-5s|%05d|%%|%|%y|%100d|a", 2)
REPLACEMENT = one_of(joined("x|%0|%1|%2|%%|%", 2), words("1 {a='x',b=false} {a={}} string.upper string.rep"))
LIST = one_of(table_of(SMALL), table_of(TEXT), table_of(one_of(SMALL, TEXT, WRONG)))
ORDER = one_of("function(a, b) return a > b end", "function() return true end", "function() error('mine') end", "nil")
VISITOR = one_of("function() end", "function(k, v) return v end", "function() error('mine') end")
KEY = one_of(words("1 2 3 4 11 30 0 -1 1.5 true '1'"), joined('a|b|"|\0|é', 3))
SCALAR = one_of(NUMBER, TEXT, words("true false cjson.null"))
FLAT = one_of(SCALAR, table_of(SCALAR), table_of(SCALAR, KEY))
VALUE = one_of(FLAT, table_of(FLAT), table_of(FLAT, KEY), table_of(WRONG))
_OPTIONS = "b|B|h|H|i|I|l|L|T|i1|I2|i8|f|d|x|c|c3|s|<|>|!|!2|!4| |<|>|?|\0"
LAYOUT = joined(f"{_OPTIONS}|c0", 4)
READ_LAYOUT = one_of(*[joined(f"{_OPTIONS}|Bc0", 4)] * 20, "'c0'", "'sc0'")  # c0 converts the value before it
FIELD = one_of(INTEGER, INTEGER, joined("a|b|1|\0|é", 4))
PACKED = joined("\0|\0\0\0|\1|\2|a|é|\x7f|€€", 24)
COMMAND = words("'ECHO' 'echo' 'GET' 'EXISTS' 'HGETALL'")


def _document(rng: random.Random, depth: int = 3) -> object:
    text = "".join(rng.choices('a"\\/\n\x01é€😀', k=rng.randrange(4)))
    if not depth or rng.random() < 0.3:
        return rng.choice([text, None, True, False, rng.randrange(-(10**15), 10**15), rng.uniform(-9, 9) ** 21])
    items = [_document(rng, depth - 1) for _ in range(rng.randrange(4))]
    return rng.choice([items, {f"{text}{number}": item for number, item in enumerate(items)}])


def _json_text(rng: random.Random) -> str:
    """A JSON document, which lacks a character in half of the cases."""
    text = json.dumps(_document(rng), ensure_ascii=rng.random() < 0.5)
    gap = rng.randrange(2 * len(text))
    return quote(text[:gap] + text[gap + 1 :])


JSON = one_of(
    _json_text,
    joined("0|1|12|-|+|.|e|E|x|0x|F|p|inf|Infinity|nan|NaN|(1)| |\0", 4),
    joined('[|]|{|}|,|:|"|"a"|1|true|nul|null|\t|\0|\\|"\\u00e9"|"\\ud83d|\\ude00"|\\u12|"\\x"', 5),
)

_ONE_NUMBER = "abs acos asin atan ceil cos cosh deg exp floor frexp log log10 modf rad sin sinh sqrt tan tanh"
_SIGNATURES: dict[str, tuple[Argument, ...]] = {
    " ".join(f"math.{name}" for name in _ONE_NUMBER.split()): (NUMBER,),
    "math.atan2 math.fmod math.mod math.pow math.max math.min bit.band bit.bor bit.bxor": (NUMBER, NUMBER),
    "bit.lshift bit.rshift bit.arshift bit.rol bit.ror": (NUMBER, NUMBER),
    "bit.tobit bit.bnot bit.bswap": (NUMBER,),
    "bit.tohex": (NUMBER, SMALL),
    "math.ldexp": (NUMBER, SMALL),
    "math.random": (INTEGER, INTEGER),
    "math.randomseed": (INTEGER,),
    "string.len string.lower string.upper string.reverse redis.sha1hex redis.error_reply redis.status_reply": (TEXT,),
    "string.byte string.sub": (TEXT, INTEGER, INTEGER),
    "string.char": (SMALL, INTEGER),
    "string.rep": (TEXT, SMALL),
    "string.format": (FORMAT, INTEGER, TEXT),
    "string.find": (TEXT, PATTERN, INTEGER, words("true false")),
    "string.match": (TEXT, PATTERN, INTEGER),
    "string.gmatch string.gfind": (TEXT, PATTERN),
    "string.gsub": (TEXT, PATTERN, REPLACEMENT, INTEGER),
    "table.concat": (LIST, TEXT, SMALL, SMALL),
    "table.insert": (LIST, SMALL, SCALAR),
    "table.remove table.setn": (LIST, INTEGER),
    "table.getn table.maxn": (LIST,),
    "table.sort": (LIST, ORDER),
    "table.foreach table.foreachi": (LIST, VISITOR),
    "unpack": (LIST, SMALL, one_of(SMALL, "9000", "2^30")),
    "tostring": (SCALAR,),
    "tonumber": (one_of(TEXT, NUMBER),),
    "pcall": (one_of(ORDER, "function(problem) error({err = problem}) end", "redis.set_repl"), SCALAR),
    "xpcall": (one_of(ORDER, "redis.call"), one_of("type", "function(problem) return problem end")),
    "cjson.encode": (VALUE,),
    "cjson.decode": (JSON,),
    "struct.pack": (LAYOUT, FIELD, FIELD, FIELD),
    "struct.unpack": (READ_LAYOUT, PACKED, words("nil 1 1 0 1.5 '1'")),
    "struct.size": (LAYOUT,),
    "redis.call redis.pcall redis.acl_check_cmd": (COMMAND, SCALAR),
    "redis.log": (SMALL, TEXT),
    "redis.setresp redis.set_repl redis.debug redis.breakpoint redis.replicate_commands": (SMALL,),
}
FUNCTIONS = {name: arguments for names, arguments in _SIGNATURES.items() for name in names.split()}
"""The kinds of arguments of each function."""

_MANY_CASES = {"cjson.decode": 12, "cjson.encode": 8, "math.random": 3, "math.randomseed": 2, "string.gsub": 3}
_MANY_CASES |= {"struct.pack": 8, "struct.unpack": 8}
_NAMES = [name for name in FUNCTIONS for _ in range(_MANY_CASES.get(name, 1))]


def _call(rng: random.Random, name: str) -> Call:
    kinds = [WRONG if rng.random() < 0.1 else kind for kind in FUNCTIONS[name]]
    if rng.random() < 0.4:
        kinds = [*kinds, SMALL][: rng.randint(0, len(kinds) + 1)]
    arguments = [kind(rng) for kind in kinds]
    if name in ("tostring", "pcall") and kinds[:1] != [FUNCTIONS[name][0]]:
        arguments = ["nil"]  # the text of a table has its address, and Redis' pcall() calls whatever is on its stack
    if FUNCTIONS[name][0] is COMMAND and arguments and arguments[0].startswith("'"):
        arguments[0] = COMMAND(rng)  # unknown commands are a listed difference
    if name == "struct.size" and arguments[:1] == ["'1x'"]:
        arguments[0] = "'x'"  # unknown options are a listed difference
    first, listed = arguments[0] if arguments else "nil", ", ".join(["first", *arguments[1:]][: len(arguments)])
    forms = [f"{name}({listed})"] * 4 + [f"alias({listed})", f"pcall({name}{', ' if listed else ''}{listed})"]
    if name.startswith("string.") and first.startswith("'"):
        forms.append(f"first:{name.removeprefix('string.')}({', '.join(arguments[1:])})")
    call = rng.choice(forms)
    effect = "{math.random(100), math.random()}" if name.startswith("math.random") else "first"
    return Call(name, f"function() local alias, first = {name}, {first} return {{pack({call}), {effect}}} end")


def generate_calls(seed: int, count: int) -> list[Call]:
    """Returns `count` calls for `script_for`. The functions take turns."""
    rng = random.Random(seed)
    return [_call(rng, _NAMES[number % len(_NAMES)]) for number in range(count)]


_SCRIPT = """
local function pack(...)
  local results = {n = select('#', ...), ...}
  if type(results[1]) == 'function' then -- an iterator of gmatch
    for index = 1, 3 do results[index + 1] = {results[1]()} end
  end
  return results
end

local function show(value)
  if type(value) == 'string' then return '"' .. value .. '"' end
  if type(value) == 'number' then return value == value and string.format('%.17g', value) or 'nan' end
  if type(value) == 'function' then return 'function' end
  if value == cjson.null then return 'null' end
  if type(value) ~= 'table' then return tostring(value) end
  local items = {}
  for key, item in pairs(value) do items[#items + 1] = show(key) .. '=' .. show(item) end
  table.sort(items)
  return '{' .. table.concat(items, ' ') .. '}'
end

local outcomes = {}
for index, call in ipairs({CALLS}) do
  math.randomseed(index)
  outcomes[index] = show({pcall(call)})
end
return outcomes
"""


def script_for(calls: list[Call]) -> str:
    """Returns a script whose reply has a text for each call, with its results or its error."""
    return _SCRIPT.replace("CALLS", ",\n".join(call.source for call in calls))


_REPLY_TEXT = joined("a|ERR| |-|\r\n|\0|1", 4)
_REPLY = one_of(
    INTEGER,
    _REPLY_TEXT,
    words("true false cjson.null type"),
    table_of(one_of(_REPLY_TEXT, SMALL), words("'ok' 'err' 'big_number'")),
    table_of(words("0.1 3 -2.5 1e15 1e100 1/0 -1/0 '1'"), words("'double'")),
    lambda rng: f"{{verbatim_string = {{format = {_REPLY_TEXT(rng)}, string = {TEXT(rng)}}}}}",
)


def generate_results(seed: int, count: int) -> list[str]:
    """Returns `count` scripts that each return a value for Redis to convert to a reply."""
    rng = random.Random(seed)
    result = one_of(_REPLY, table_of(_REPLY), table_of(table_of(_REPLY, KEY), words("1 'map' 'set'")))
    return [f"redis.setresp({rng.choice([2, 3])}) return {result(rng)}" for _ in range(count)]
