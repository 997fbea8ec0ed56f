-- Converts between RESP, the Redis protocol, and Lua values, by the rules of Redis' scripting API.
--
-- Commands' replies and scripts' results cross the border to Python as RESP, so no script gets hold of a Python object.
-- Invariant: tables are read with raw access, so encoding a result runs none of the script's code.

local find, format, gsub, match, sub = string.find, string.format, string.gsub, string.match, string.sub
local concat = table.concat

local MAX_DEPTH = 100

-- Returns a text without the line ends before and after it.
local function trim_line_ends(text)
  local first = find(text, "[^\r\n]")
  return first and match(text, "^.*[^\r\n]", first) or ""
end

-- Returns the part of a text that Redis sees where it reads a C string.
local function before_zero_byte(text) return match(text, "^%Z*") end

-- Returns the Lua value of the reply that begins at the index `at` of `text`, and the index behind the reply.
local function decode(text, at)
  local line_end = find(text, "\r\n", at, true)
  local kind, line = sub(text, at, at), sub(text, at + 1, line_end - 1)
  at = line_end + 2
  if kind == "+" then return { ok = line }, at end
  if kind == "-" then return { err = line, ignore_error_stats_update = true }, at end
  if kind == "_" then return nil, at end
  local number = tonumber(line)
  if kind == ":" then return number, at end
  if kind == "," then return { double = number }, at end
  if number < 0 then return false, at end
  if kind == "$" then return sub(text, at, at + number - 1), at + number + 2 end
  local items = {}
  for index = 1, number do
    local item
    item, at = decode(text, at)
    if kind == "%" then
      items[item], at = decode(text, at)
    elseif kind == "~" then
      items[item] = true
    else
      items[index] = item
    end
  end
  return kind == "%" and { map = items } or kind == "~" and { set = items } or items, at
end

-- Returns a script's result as RESP. The client and the script each have their own version of the protocol.
local function encode(result, is_client_resp3, is_script_resp3)
  local chunks = {}
  local add_value

  local function add(chunk) chunks[#chunks + 1] = chunk end

  local function add_line(kind, text) add(kind .. gsub(text, "[\r\n]", " ") .. "\r\n") end

  -- Adds the keys of `items`, and for a map their values, behind a header that has their number.
  local function add_unordered(items, is_map, depth)
    local header, count = #chunks + 1, 0
    add("")
    for key, value in next, items do
      add_value(key, depth)
      if is_map then add_value(value, depth) end
      count = count + 1
    end
    if is_client_resp3 then
      chunks[header] = (is_map and "%" or "~") .. count .. "\r\n"
    else
      chunks[header] = "*" .. (is_map and 2 * count or count) .. "\r\n"
    end
  end

  local function add_verbatim(extension, text, depth)
    if not is_client_resp3 then return add_value(text, depth) end
    add("=" .. #text + 4 .. "\r\n" .. sub(before_zero_byte(extension) .. "   ", 1, 3) .. ":" .. text .. "\r\n")
  end

  local function add_table(value, depth)
    local err, ok, double = rawget(value, "err"), rawget(value, "ok"), rawget(value, "double")
    local big_number, verbatim = rawget(value, "big_number"), rawget(value, "verbatim_string")
    local map, set = rawget(value, "map"), rawget(value, "set")
    if type(err) == "string" then return add_line("-", sub(trim_line_ends("-" .. before_zero_byte(err)), 2)) end
    if type(ok) == "string" then return add_line("+", before_zero_byte(ok)) end
    if type(double) == "number" and is_client_resp3 then return add_line(",", format("%.17g", double)) end
    if type(double) == "number" then return add_value(format("%.17g", double), depth) end
    if type(big_number) == "string" and is_client_resp3 then return add_line("(", big_number) end
    if type(big_number) == "string" then return add_value(gsub(big_number, "[\r\n]", " "), depth) end
    if type(verbatim) == "table" then
      local extension, text = rawget(verbatim, "format"), rawget(verbatim, "string")
      if type(extension) == "string" and type(text) == "string" then return add_verbatim(extension, text, depth) end
    end
    if type(map) == "table" then return add_unordered(map, true, depth) end
    if type(set) == "table" then return add_unordered(set, false, depth) end
    local count = 0
    while rawget(value, count + 1) ~= nil do count = count + 1 end
    add("*" .. count .. "\r\n")
    for index = 1, count do add_value(rawget(value, index), depth) end
  end

  function add_value(value, depth)
    local kind = type(value)
    if kind == "string" then
      add("$" .. #value .. "\r\n")
      add(value)
      add("\r\n")
    elseif kind == "number" then
      add(format(":%d\r\n", value))
    elseif kind == "table" and depth == MAX_DEPTH then
      add_line("-", "ERR reached lua stack limit")
    elseif kind == "table" then
      add_table(value, depth + 1)
    elseif kind == "boolean" and is_script_resp3 and is_client_resp3 then
      add(value and "#t\r\n" or "#f\r\n")
    elseif kind == "boolean" and (value or is_script_resp3) then
      add(value and ":1\r\n" or ":0\r\n")
    else
      add(is_client_resp3 and "_\r\n" or "$-1\r\n")
    end
  end

  add_value(result, 0)
  return concat(chunks)
end

return { decode = decode, encode = encode, trim_line_ends = trim_line_ends }
