-- The environment in which scripts run: the library `redis`, the safe part of Lua's libraries, and the limits.
--
-- Invariants:
--
-- - Allowlist: a script reaches only the values in GLOBALS and LIBRARIES. None of them loads code, opens a file, or is
--   a Python object.
-- - No state: each run gets new tables for its globals and libraries, so nothing that it does outlasts it.
-- - Limits can't be caught: once a limit is hit, `pcall` raises the error again. There are no coroutines, finalizers or
--   message handlers of scripts, because Lua would run these without the hook that checks the time.
-- - No stack overflow: library functions that recurse in C are bounded, because a node's threads have small stacks.

-- The functions of `_Host` in interpreter.py; the most bytes in use when Python is called; and the other Lua files.
local call_command, is_late, sha1hex, log, max_bytes, redis_version, resp_source, cjson_source, bit_source = ...

local find, format, gsub, match, sub = string.find, string.format, string.gsub, string.match, string.sub
local rep, sort, getinfo, sethook, cpu_seconds = string.rep, table.sort, debug.getinfo, debug.sethook, os.clock

local SOURCE = "@user_script"
local OUT_OF_MEMORY = "not enough memory" -- Lua's own message
local HOOK_INSTRUCTIONS, BRIEF_HOOK_INSTRUCTIONS = 500, 50 -- a few instructions can make a slow library call
local CHECK_CPU_SECONDS = 0.005 -- CPU time between two calls of `is_late`, which has to wait for the GIL
local MAX_STACK_KIB = 48 -- for nested calls of pcall, gsub and sort; a thread's stack has at least 128 KiB
local MAX_PATTERN_OPERATORS = 200
local MAX_BRIEF_PATTERN_STEPS = 1e7 -- the hook can't stop a pattern that backtracks

-- The state of the current run
local is_stopped, must_be_brief, is_resp3, next_check, stack_kib, random_state

-- Errors

-- Returns the current script line, or "?" after a tail call such as `return redis.call(...)`, where Lua has none.
local function script_line()
  for level = 2, 100 do
    local frame = getinfo(level, "Sl")
    if not frame then break end
    if frame.source == SOURCE then return frame.currentline end
  end
  return "?"
end

local function raise(message) error(format("user_script:%s: %s", script_line(), message), 0) end

local function error_table(text)
  text = gsub(text, "^%-", "")
  return { err = find(text, " ", 1, true) and text or "ERR " .. text }
end

local resp = assert(loadstring(resp_source, "=resp"))()
local cjson = assert(loadstring(cjson_source, "=cjson"))(raise)
local bit = assert(loadstring(bit_source, "=bit"))(raise)

-- Limits

local function stop()
  is_stopped = true
  error("the script was stopped", 0)
end

local function check_time()
  if cpu_seconds() < next_check then return end
  if is_late() then stop() end
  next_check = cpu_seconds() + CHECK_CPU_SECONDS
end

-- Returns how many bytes Python may return, and stops the script if `needed` bytes don't fit. Python must never run
-- into Lua's own memory limit, because Lua would unwind the stack past Python's frames.
local function free_bytes(needed)
  if collectgarbage("count") * 1024 + needed > max_bytes / 2 then collectgarbage() end
  local free = max_bytes - collectgarbage("count") * 1024
  if free < needed then stop() end
  return free
end

local function take_stack(kib)
  if stack_kib + kib > MAX_STACK_KIB then raise("C stack overflow") end
  stack_kib = stack_kib + kib
end

local function after_pcall(outer_stack_kib, is_ok, ...)
  stack_kib = outer_stack_kib
  if is_ok then return true, ... end
  local problem = ...
  if is_stopped or problem == OUT_OF_MEMORY then stop() end
  return false, type(problem) == "table" and type(rawget(problem, "err")) == "string" and problem.err or problem
end

local function safe_pcall(...)
  local outer_stack_kib = stack_kib
  take_stack(1)
  return after_pcall(outer_stack_kib, pcall(...))
end

local function safe_xpcall(action, handler)
  local function handle(is_ok, ...)
    if is_ok then return true, ... end
    return false, (select(2, safe_pcall(handler, (...))))
  end
  return handle(safe_pcall(action))
end

-- Returns a version of a C function that calls back into the script, and meanwhile takes `kib` KiB of stack.
local function bound_nesting(action, kib)
  local function leave(...)
    stack_kib = stack_kib - kib
    return ...
  end
  return function(...)
    take_stack(kib)
    return leave(action(...))
  end
end

-- Returns a version of a pattern-matching function that refuses patterns on which Lua 5.1 would recurse too deeply.
local function bound_pattern(action)
  return function(text, pattern, ...)
    if type(pattern) == "string" and #pattern > MAX_PATTERN_OPERATORS and not (action == find and select(2, ...)) then
      local _, operators = gsub(pattern, "[()?*+-]", "")
      if operators > MAX_PATTERN_OPERATORS then raise("pattern too complex") end
    end
    if must_be_brief and type(pattern) == "string" and not (action == find and select(2, ...)) then
      local _, repetitions = gsub(pattern, "[?*+-]", "")
      local length = type(text) == "string" and #text or 32
      if (length + 2) ^ (repetitions + 1) * #pattern > MAX_BRIEF_PATTERN_STEPS and is_late(true) then stop() end
    end
    return action(text, pattern, ...)
  end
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
  return (resp.decode(call_command(free_bytes(size), is_resp3, unpack(args)) or stop(), 1))
end

local redis = {
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
  REDIS_VERSION = redis_version,
  pcall = run_command,
}
local major, minor, patch = match(redis_version, "(%d+)%.(%d+)%.(%d+)")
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
  free_bytes(100)
  return sha1hex((type(text) == "string" or type(text) == "number") and tostring(text) or "")
end

function redis.log(level, ...)
  if select("#", ...) == 0 then error({ err = "ERR redis.log() requires two arguments or more." }) end
  if type(level) ~= "number" or level < 0 or level > 3 then error({ err = "ERR Invalid debug level." }) end
  local words = {}
  for _, word in ipairs({ ... }) do
    if type(word) == "string" or type(word) == "number" then words[#words + 1] = word end
  end
  log(level == redis.LOG_WARNING, sub(table.concat(words, " "), 1, 500))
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

-- The functions for interpreter.py

local compiled = {} -- by SHA-1

-- Returns Lua's error message if the source has a syntax error.
local function compile(sha, source)
  if sub(source, 1, 1) == "\27" then return "user_script:1: scripts must be source code, not bytecode" end
  local script, problem = loadstring(source, SOURCE)
  if problem == OUT_OF_MEMORY then stop() end
  compiled[sha] = script
  return problem
end

local function run(sha, source, keys_and_args, is_client_resp3, seed, is_brief)
  must_be_brief = is_brief
  is_resp3, stack_kib, next_check = false, 0, cpu_seconds() + CHECK_CPU_SECONDS
  randomseed(seed)
  if not compiled[sha] then compile(sha, source) end
  local lists = resp.decode(keys_and_args, 1)
  local script = setfenv(compiled[sha], setmetatable({ KEYS = lists[1], ARGV = lists[2] }, ENVIRONMENT))

  local function describe(problem)
    if type(problem) == "table" then
      problem = rawget(problem, "err")
    elseif problem == OUT_OF_MEMORY then
      return problem
    else
      problem = "ERR " .. tostring(problem)
    end
    problem = type(problem) == "string" and problem or "ERR unknown error"
    return { err = format("%s script: %s, on %s:%s.", sub(problem, 1, 10000), sha, SOURCE, script_line()) }
  end

  sethook(check_time, "", must_be_brief and BRIEF_HOOK_INSTRUCTIONS or HOOK_INSTRUCTIONS)
  local is_ok, result = xpcall(script, describe)
  if is_stopped or not is_ok and type(result) ~= "table" then stop() end
  local reply = resp.encode(result, is_client_resp3, is_resp3)
  sethook()
  setfenv(script, {}) -- frees the script's arguments
  return reply
end

return compile, run
