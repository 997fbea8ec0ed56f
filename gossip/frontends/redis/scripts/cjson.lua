-- The library `cjson` for scripts: encodes and decodes JSON as Redis does, with Redis' default options.
--
-- It is written in Lua, so that the limits on a script's time and memory hold inside it.

local checks = ...

local byte, char, find, format, gsub = string.byte, string.char, string.find, string.format, string.gsub
local match, sub, concat, floor = string.match, string.sub, table.concat, math.floor

local MAX_DEPTH = 1000
local MAX_ARRAY_INDEX = 2 ^ 31 - 1

-- In Redis, this is a null pointer. Libraries put its text into keys, so the text must be the same in all pods.
local null = newproxy(true)
getmetatable(null).__tostring = function() return "userdata: (nil)" end
getmetatable(null).__metatable = false

local function fail(...) checks.fail(format(...)) end

-- Encoding

local ESCAPES = {
  ['"'] = '\\"', ["\\"] = "\\\\", ["/"] = "\\/", ["\127"] = "\\u007f",
  ["\b"] = "\\b", ["\f"] = "\\f", ["\n"] = "\\n", ["\r"] = "\\r", ["\t"] = "\\t",
}
for code = 0, 31 do ESCAPES[char(code)] = ESCAPES[char(code)] or format("\\u%04x", code) end

local function encode_string(text) return '"' .. gsub(text, '[%z\1-\31"\\/\127]', ESCAPES) .. '"' end

local function encode_number(number)
  if number - number ~= 0 then fail("Cannot serialise number: must not be NaN or Inf") end
  return format("%.14g", number)
end

-- Returns the highest index of a table whose keys are all array indexes; otherwise 0.
local function array_length(items)
  local length, count = 0, 0
  for key in next, items do
    if type(key) ~= "number" or key < 1 or key > MAX_ARRAY_INDEX or key ~= floor(key) then return 0 end
    length, count = key > length and key or length, count + 1
  end
  if length > 10 and length > 2 * count then fail("Cannot serialise table: excessively sparse array") end
  return length
end

local function encode_key(key)
  if type(key) == "string" then return encode_string(key) end
  if type(key) == "number" then return '"' .. encode_number(key) .. '"' end
  fail("Cannot serialise %s: table key must be a number or string", type(key))
end

local function encode(value, depth)
  local kind = type(value)
  if kind == "string" then return encode_string(value) end
  if kind == "number" then return encode_number(value) end
  if kind == "boolean" then return tostring(value) end
  if value == nil or value == null then return "null" end
  if kind ~= "table" then fail("Cannot serialise %s: type not supported", kind) end
  if depth > MAX_DEPTH then fail("Cannot serialise, excessive nesting (%d)", depth) end
  local parts, length = {}, array_length(value)
  if length > 0 then
    for index = 1, length do parts[index] = encode(rawget(value, index), depth + 1) end
    return "[" .. concat(parts, ",") .. "]"
  end
  for key, item in next, value do parts[#parts + 1] = encode_key(key) .. ":" .. encode(item, depth + 1) end
  return "{" .. concat(parts, ",") .. "}"
end

-- Decoding. Each function takes the text and an index in it, and also returns the index behind what it has read.

local UNESCAPES = { ['"'] = '"', ["\\"] = "\\", ["/"] = "/", b = "\b", f = "\f", n = "\n", r = "\r", t = "\t" }
local PUNCTUATION = {
  ["{"] = "T_OBJ_BEGIN", ["}"] = "T_OBJ_END", ["["] = "T_ARR_BEGIN", ["]"] = "T_ARR_END",
  [":"] = "T_COLON", [","] = "T_COMMA", [""] = "T_END", ["\0"] = "T_END",
}
local QUOTE = byte('"')

-- The forms of numbers that C's `strtod` reads, as patterns for the digits and for an optional ending. Like Redis, this
-- accepts more than JSON does, such as +1, 0x1F and Infinity.
local NUMBER_FORMS = {
  { "^[+-]?0[xX]%x+%.?%x*()", "^[pP][+-]?%d+()" },
  { "^[+-]?0[xX]%.%x+()", "^[pP][+-]?%d+()" },
  { "^[+-]?%d+%.?%d*()", "^[eE][+-]?%d+()" },
  { "^[+-]?%.%d+()", "^[eE][+-]?%d+()" },
  { "^[+-]?[iI][nN][fF]()", "^[iI][nN][iI][tT][yY]()" },
  { "^[+-]?[nN][aA][nN]()", "^%([%w_]*%)()" },
}

local function utf8(code)
  if code < 0x80 then return char(code) end
  local tail, first_byte_limit = "", 0x40
  repeat
    tail, code, first_byte_limit = char(0x80 + code % 0x40) .. tail, floor(code / 0x40), first_byte_limit / 2
  until code < first_byte_limit
  return char(0x100 - 2 * first_byte_limit + code) .. tail
end

-- Reads an escape such as \u00e9, or two that form a UTF-16 surrogate pair. Returns nothing if it is invalid.
local function read_unicode_escape(text, at)
  local code = tonumber(match(text, "^\\u(%x%x%x%x)", at) or "", 16)
  if not code then return end
  if code < 0xD800 or code > 0xDFFF then return utf8(code), at + 6 end
  local low = tonumber(match(text, "^\\u([dD][c-fC-F]%x%x)", at + 6) or "", 16)
  if low and code < 0xDC00 then return utf8(0x10000 + (code - 0xD800) * 0x400 + low - 0xDC00), at + 12 end
end

-- Reads the rest of a string behind its opening quote. Returns like `read_token`.
local function read_string(text, start)
  local plain, behind = match(text, '^"([^"\\%z]*)()', start)
  if byte(text, behind) == QUOTE then return "T_STRING", start, behind + 1, plain end
  local parts, at = {}, start + 1
  while true do
    local stop = find(text, '["\\%z]', at) or #text + 1
    parts[#parts + 1] = sub(text, at, stop - 1)
    local found, escape = sub(text, stop, stop), sub(text, stop + 1, stop + 1)
    if found == '"' then return "T_STRING", start, stop + 1, concat(parts) end
    if found ~= "\\" then return "unexpected end of string", stop end
    local character
    if escape == "u" then
      character, at = read_unicode_escape(text, stop)
    else
      character, at = UNESCAPES[escape], stop + 2
    end
    if not character then return escape == "u" and "invalid unicode escape code" or "invalid escape code", stop end
    parts[#parts + 1] = character
  end
end

-- Reads the longest number that begins at `start`. Returns like `read_token`.
local function read_number(text, start)
  local integer, delimiter = match(text, "^(%-?%d+)()[,%]}]", start)
  if integer then return "T_NUMBER", start, delimiter, tonumber(integer) end
  for index = 1, #NUMBER_FORMS do
    local form = NUMBER_FORMS[index]
    local behind = match(text, form[1], start)
    if behind then
      behind = match(text, form[2], behind) or behind
      return "T_NUMBER", start, behind, tonumber(sub(text, start, behind - 1))
    end
  end
  return find(text, "^[+-]", start) and "invalid number" or "invalid token", start
end

-- Returns the next token's kind (or what is wrong with it), its first index, the index behind it, and its value.
local function read_token(text, from)
  local at, first = match(text, "^[ \t\r\n]*()(.?)", from)
  if PUNCTUATION[first] then return PUNCTUATION[first], at, at + 1 end
  if first == '"' then return read_string(text, at) end
  if first == "t" and find(text, "^true", at) then return "T_BOOLEAN", at, at + 4, true end
  if first == "f" and find(text, "^false", at) then return "T_BOOLEAN", at, at + 5, false end
  if first == "n" and find(text, "^null", at) then return "T_NULL", at, at + 4, null end
  if first == "." then return "invalid token", at end
  return read_number(text, at)
end

local function unexpected(wanted, kind, start) fail("Expected %s but found %s at character %d", wanted, kind, start) end

local read_value

local function read_array(text, at, depth)
  local items = {}
  local kind, start, behind, value = read_token(text, at)
  if kind == "T_ARR_END" then return items, behind end
  while true do
    items[#items + 1], at = read_value(text, depth, kind, start, behind, value)
    kind, start, behind = read_token(text, at)
    if kind == "T_ARR_END" then return items, behind end
    if kind ~= "T_COMMA" then unexpected("comma or array end", kind, start) end
    kind, start, behind, value = read_token(text, behind)
  end
end

local function read_object(text, at, depth)
  local items = {}
  local kind, start, behind, key = read_token(text, at)
  if kind == "T_OBJ_END" then return items, behind end
  while true do
    if kind ~= "T_STRING" then unexpected("object key string", kind, start) end
    kind, start, behind = read_token(text, behind)
    if kind ~= "T_COLON" then unexpected("colon", kind, start) end
    items[key], at = read_value(text, depth, read_token(text, behind))
    kind, start, behind = read_token(text, at)
    if kind == "T_OBJ_END" then return items, behind end
    if kind ~= "T_COMMA" then unexpected("comma or object end", kind, start) end
    kind, start, behind, key = read_token(text, behind)
  end
end

-- Reads the value that begins with a token, given as `read_token` returns it.
function read_value(text, depth, kind, start, behind, value)
  if value ~= nil then return value, behind end
  local read = kind == "T_ARR_BEGIN" and read_array or kind == "T_OBJ_BEGIN" and read_object
  if not read then unexpected("value", kind, start) end
  if depth > MAX_DEPTH then fail("Found too many nested data structures (%d) at character %d", depth, start) end
  return read(text, behind, depth + 1)
end

-- The library

local cjson = { _NAME = "cjson", _VERSION = "2.1.0", null = null }

function cjson.encode(...)
  if select("#", ...) ~= 1 then checks.bad_argument(1, "expected 1 argument") end
  return (encode(..., 1))
end

function cjson.decode(...)
  if select("#", ...) ~= 1 then checks.bad_argument(1, "expected 1 argument") end
  local text = type(...) == "number" and tostring(...) or ...
  if type(text) ~= "string" then checks.wrong_type(1, "string", ...) end
  if #text >= 2 and find(text, "^.?%z") then fail("JSON parser does not support UTF-16 or UTF-32") end
  local value, at = read_value(text, 1, read_token(text, 1))
  local kind, start = read_token(text, at)
  if kind ~= "T_END" then unexpected("the end", kind, start) end
  return value
end

return cjson
