-- The globals and libraries that scripts see. `sandbox.lua` has their invariants.

-- `host` has the ways out to Python, and `guards` the functions that keep a script within its limits.
local host, guards, resp = ...

local format, insert, rep = string.format, table.insert, string.rep
local raise, bound_nesting, bound_pattern = guards.raise, guards.bound_nesting, guards.bound_pattern
local load_module = guards.load_module

local MAX_UNPACKED = 8000 -- Lua's own limit
local MAX_TABLE_STEPS = 2 ^ 22 -- more items than a script has memory for

local run = {} -- the state of the current run

local checks = load_module("checks")
local random = load_module("random", checks)
local transparent = checks.transparent

-- Lua's own functions, where they need a guard

local function guarded_unpack(...)
  local items, first, last = ...
  if type(items) ~= "table" then return unpack(...) end
  first = first == nil and 1 or checks.int(2, ...)
  last = last == nil and #items or checks.int(3, ...)
  -- Lua 5.1 overflows an integer when it checks the length of a very long range.
  if last - first >= MAX_UNPACKED then checks.fail("too many results to unpack") end
  if first > last then return end
  return unpack(...)
end

local function guarded_rep(...)
  local text, count = ...
  if text == "" and tonumber(count) then return "" end -- the time limit could not stop Lua from repeating nothing
  return rep(...)
end

-- Returns a version of a function that walks over a table in C, where the time limit can't stop it. It refuses a walk
-- that is long only because the table has gaps, or because it begins at a position far below 1.
local function bound_walk(action)
  return transparent(function(...)
    local items, position = ...
    local first = action == insert and select("#", ...) == 3 and checks.to_int(tonumber(position) or 1) or 1
    if type(items) == "table" and #items - first > MAX_TABLE_STEPS then checks.fail("too many table positions") end
    return action(...)
  end)
end

local insert_anywhere = bound_walk(insert)

local function guarded_insert(...)
  if select("#", ...) == 2 and type((...)) == "table" then return insert(...) end -- appending is the fast path
  insert_anywhere(...)
end

local function guarded_xpcall(...)
  if select("#", ...) < 2 then checks.bad_argument(2, "value expected") end
  return guards.xpcall(...)
end

-- A script's globals

local function copy(items, changes)
  for name, value in pairs(items) do
    if changes[name] == nil then changes[name] = value end
  end
  return changes
end

local safe_string = copy(string, checks.export({
  find = transparent(bound_pattern(string.find, true)),
  match = transparent(bound_pattern(string.match)),
  gmatch = transparent(bound_pattern(string.gmatch)),
  gsub = transparent(bound_nesting(bound_pattern(string.gsub), 10)),
  rep = transparent(guarded_rep),
}))
safe_string.gfind, safe_string.dump = safe_string.gmatch, nil
copy({ __metatable = false }, getmetatable("")).__index = safe_string

local safe_table = copy(table, checks.export({
  insert = guarded_insert,
  remove = bound_walk(table.remove),
  foreachi = bound_walk(table.foreachi),
  sort = bound_walk(bound_nesting(table.sort, 4)),
}))

local GLOBALS = copy(checks.export({ unpack = transparent(guarded_unpack), xpcall = guarded_xpcall }), {
  _VERSION = _VERSION, assert = assert, error = error, getmetatable = getmetatable, ipairs = ipairs, next = next,
  pairs = pairs, rawequal = rawequal, rawget = rawget, rawset = rawset, select = select, setmetatable = setmetatable,
  tonumber = tonumber, tostring = tostring, type = type, pcall = guards.pcall,
})

local function refuse_change() raise("Attempt to modify a readonly table") end

local function read_only(library) return { __index = library, __newindex = refuse_change, __metatable = false } end

-- The metatable for a script's view of each library.
local LIBRARIES = {
  redis = read_only(load_module("redis", host, resp, run)),
  cjson = read_only(checks.export(load_module("cjson", checks))),
  bit = read_only(checks.export(load_module("bit", checks))),
  struct = read_only(checks.export(load_module("struct", checks))),
  string = read_only(safe_string),
  table = read_only(safe_table),
  math = read_only(copy(math, checks.export(random))),
}

-- Globals that scripts have in Redis, but not here. Their error has a code that client libraries raise.
local MISSING = {}
for name in string.gmatch("cmsgpack coroutine collectgarbage gcinfo load loadstring", "%S+") do
  MISSING[name] = "UNSUPPORTED Gossipcar's scripts have no '" .. name .. "'; use a Redis server for this"
end

local ENVIRONMENT = read_only(function(globals, name)
  if MISSING[name] then error({ err = MISSING[name] }) end
  local value = GLOBALS[name] or LIBRARIES[name] and setmetatable({}, LIBRARIES[name]) or name == "_G" and globals
  if not value then raise(format("Script attempted to access nonexistent global variable '%s'", tostring(name))) end
  rawset(globals, name, value)
  return value
end)

-- The functions for sandbox.lua

local library = {}

-- Forgets the state of the last run, and returns the globals for a new one.
function library.begin_run(keys, args, seed)
  run.is_resp3 = false
  random.randomseed(seed)
  return setmetatable({ KEYS = keys, ARGV = args }, ENVIRONMENT)
end

-- Returns a script's result as RESP.
function library.encode_result(result, is_client_resp3) return resp.encode(result, is_client_resp3, run.is_resp3) end

return library
