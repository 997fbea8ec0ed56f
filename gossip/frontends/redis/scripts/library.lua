-- The globals and libraries that scripts see. `sandbox.lua` has their invariants.

-- `host` has the ways out to Python, and `guards` the functions that keep a script within its limits.
local host, guards, resp, cjson_source, bit_source = ...

local find, format, gsub, match, sub = string.find, string.format, string.gsub, string.match, string.sub
local rep, sort = string.rep, table.sort
local raise, safe_pcall, safe_xpcall = guards.raise, guards.pcall, guards.xpcall
local bound_nesting, bound_pattern = guards.bound_nesting, guards.bound_pattern

-- The state of the current run
local is_resp3, random_state

local cjson = assert(loadstring(cjson_source, "=cjson"))(raise)
local bit = assert(loadstring(bit_source, "=bit"))(raise)

local function error_table(text)
  text = gsub(text, "^%-", "")
  return { err = find(text, " ", 1, true) and text or "ERR " .. text }
end

local function safe_unpack(items, first, last)
  -- Lua 5.1 overflows an integer on a range as long as this.
  if math.abs(first or 1) > 2 ^ 29 or math.abs(last or 1) > 2 ^ 29 then raise("too many results to unpack") end
  return unpack(items, first, last)
end

-- Lua's own generator has one state for the whole process. This is the Park-Miller generator.
local function random(low, high)
  random_state = random_state * 16807 % 2147483647
  local fraction = (random_state - 1) / 2147483646
  if not low then return fraction end
  if not high then low, high = 1, low end
  if low - high > 0 then raise("bad argument to 'random' (interval is empty)") end
  return math.floor(fraction * (high - low + 1)) + low
end

local function randomseed(seed) random_state = math.floor(seed) % 2147483646 + 1 end

-- The library `redis`

local function run_command(...)
  local args, size = { ... }, 0
  if select("#", ...) == 0 then return { err = "ERR Please specify at least one argument for this redis lib call" } end
  for index = 1, select("#", ...) do
    if type(args[index]) == "number" then args[index] = format("%.17g", args[index]) end
    if type(args[index]) ~= "string" then
      return { err = "ERR Lua redis lib command arguments must be strings or integers" }
    end
    size = size + #args[index]
  end
  return (resp.decode(host.call_command(args, size, is_resp3), 1))
end

local redis = {
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
  REDIS_VERSION = host.redis_version,
  pcall = run_command,
}
local major, minor, patch = match(host.redis_version, "(%d+)%.(%d+)%.(%d+)")
redis.REDIS_VERSION_NUM = major * 0x10000 + minor * 0x100 + patch

function redis.call(...)
  local reply = run_command(...)
  if type(reply) == "table" and reply.err then error(reply) end
  return reply
end

function redis.error_reply(text)
  return error_table(type(text) == "string" and text or "ERR wrong number or type of arguments")
end

function redis.status_reply(text) return type(text) == "string" and { ok = text } or redis.error_reply() end

function redis.sha1hex(...)
  if select("#", ...) ~= 1 then error({ err = "ERR wrong number of arguments" }) end
  local text = ...
  return host.sha1hex((type(text) == "string" or type(text) == "number") and tostring(text) or "")
end

function redis.log(level, ...)
  if select("#", ...) == 0 then error({ err = "ERR redis.log() requires two arguments or more." }) end
  if type(level) ~= "number" or level < 0 or level > 3 then error({ err = "ERR Invalid debug level." }) end
  local words = {}
  for _, word in ipairs({ ... }) do
    if type(word) == "string" or type(word) == "number" then words[#words + 1] = word end
  end
  host.log(level == redis.LOG_WARNING, sub(table.concat(words, " "), 1, 500))
end

function redis.setresp(version)
  if version ~= 2 and version ~= 3 then error({ err = "ERR RESP version must be 2 or 3." }) end
  is_resp3 = version == 3
end

-- A node always replicates a script's writes, and never the script.
function redis.replicate_commands() return true end

function redis.set_repl() end

-- A script's globals

local function copy(items, changes)
  for name, value in pairs(items) do
    if changes[name] == nil then changes[name] = value end
  end
  return changes
end

local safe_string = copy(string, {
  dump = false,
  find = bound_pattern(find),
  match = bound_pattern(match),
  gmatch = bound_pattern(string.gmatch),
  gfind = bound_pattern(string.gmatch),
  gsub = bound_nesting(bound_pattern(gsub), 10),
  rep = function(text, count) return text == "" and "" or rep(text, count) end,
})
safe_string.dump = nil
copy({ __metatable = false }, getmetatable("")).__index = safe_string

local GLOBALS = {
  _VERSION = _VERSION, assert = assert, error = error, getmetatable = getmetatable, ipairs = ipairs, next = next,
  pairs = pairs, rawequal = rawequal, rawget = rawget, rawset = rawset, select = select, setmetatable = setmetatable,
  tonumber = tonumber, tostring = tostring, type = type,
  pcall = safe_pcall, xpcall = safe_xpcall, unpack = safe_unpack,
}

local function refuse_change() raise("Attempt to modify a readonly table") end

local function read_only(library) return { __index = library, __newindex = refuse_change, __metatable = false } end

-- The metatable for a script's view of each library.
local LIBRARIES = {
  redis = read_only(redis),
  cjson = read_only(cjson),
  bit = read_only(bit),
  string = read_only(safe_string),
  table = read_only(copy(table, { sort = bound_nesting(sort, 4) })),
  math = read_only(copy(math, { random = random, randomseed = randomseed })),
}

-- Globals that scripts have in Redis, but not here. Their error has a code that client libraries raise.
local MISSING = {}
for name in string.gmatch("cmsgpack struct coroutine collectgarbage gcinfo load loadstring", "%S+") do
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
  is_resp3 = false
  randomseed(seed)
  return setmetatable({ KEYS = keys, ARGV = args }, ENVIRONMENT)
end

-- Returns a script's result as RESP.
function library.encode_result(result, is_client_resp3) return resp.encode(result, is_client_resp3, is_resp3) end

return library
