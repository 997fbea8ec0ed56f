-- Runs scripts within their limits. `library.lua` has the globals that they see.
--
-- Invariants:
--
-- - Allowlist: a script reaches only the values that `library.lua` lists. None of them loads code, opens a file, or is
--   a Python object.
-- - No state: each run gets new tables for its globals and libraries, so nothing that it does outlasts it.
-- - Limits can't be caught: once a limit is hit, `pcall` raises the error again. There are no coroutines, finalizers or
--   message handlers of scripts, because Lua would run these without the hook that checks the time.
-- - No stack overflow: library functions that recurse in C are bounded, because a node's threads have small stacks.

-- The functions of `_Host` in interpreter.py; the most bytes in use when Python is called; and the other Lua files.
local call_command, is_late, sha1hex, log, max_bytes, redis_version, sources = ...

-- Runs another Lua file of this folder with the given arguments, and returns its result.
local function load_module(name, ...) return assert(loadstring(sources[name], "=" .. name))(...) end

local find, format, gsub, sub = string.find, string.format, string.gsub, string.sub
local getinfo, sethook, cpu_seconds = debug.getinfo, debug.sethook, os.clock

local SOURCE = "@user_script"
local OUT_OF_MEMORY = "not enough memory" -- Lua's own message
local HOOK_INSTRUCTIONS, BRIEF_HOOK_INSTRUCTIONS = 500, 50 -- a few instructions can make a slow library call
local CHECK_CPU_SECONDS = 0.005 -- CPU time between two calls of `is_late`, which has to wait for the GIL
local MAX_STACK_KIB = 48 -- for nested calls of pcall, gsub and sort; a thread's stack has at least 128 KiB
local MAX_PATTERN_OPERATORS = 200
local MAX_BRIEF_PATTERN_STEPS = 1e7 -- the hook can't stop a pattern that backtracks

-- The state of the current run
local is_stopped, must_be_brief, next_check, stack_kib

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

local resp = load_module("resp")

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
  if not is_ok and (is_stopped or (...) == OUT_OF_MEMORY) then stop() end
  return is_ok, ...
end

-- Like Lua's own `pcall`, but raises the error of a limit again.
local function protect(...)
  local outer_stack_kib = stack_kib
  take_stack(1)
  return after_pcall(outer_stack_kib, pcall(...))
end

-- Redis' `pcall`, unlike its `xpcall`, turns an error reply into its text.
local function with_error_text(is_ok, ...)
  if is_ok then return true, ... end
  local problem = ...
  return false, type(problem) == "table" and type(rawget(problem, "err")) == "string" and problem.err or problem
end

local function safe_pcall(...)
  if select("#", ...) == 0 then raise("bad argument #1 to 'pcall' (value expected)") end
  return with_error_text(protect(...))
end

local function safe_xpcall(...)
  if select("#", ...) < 2 then raise("bad argument #2 to 'xpcall' (value expected)") end
  local action, handler = ...
  local function handle(is_ok, ...)
    if is_ok then return true, ... end
    return false, (select(2, protect(handler, (...))))
  end
  return handle(protect(action))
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
-- `has_plain_flag` says that the function's fourth argument turns patterns off, as that of `string.find` does.
local function bound_pattern(action, has_plain_flag)
  has_plain_flag = has_plain_flag or action == find
  return function(text, pattern, ...)
    if type(pattern) == "string" and #pattern > MAX_PATTERN_OPERATORS and not (has_plain_flag and select(2, ...)) then
      local _, operators = gsub(pattern, "[()?*+-]", "")
      if operators > MAX_PATTERN_OPERATORS then raise("pattern too complex") end
    end
    if must_be_brief and type(pattern) == "string" and not (has_plain_flag and select(2, ...)) then
      local _, repetitions = gsub(pattern, "[?*+-]", "")
      local length = type(text) == "string" and #text or 32
      if (length + 2) ^ (repetitions + 1) * #pattern > MAX_BRIEF_PATTERN_STEPS and is_late(true) then stop() end
    end
    return action(text, pattern, ...)
  end
end

-- The globals of scripts

local host = { redis_version = redis_version, log = log }

-- Returns the reply to a command as RESP. `args` are its name and arguments, and `size` is their number of bytes.
function host.call_command(args, size, is_resp3)
  return call_command(free_bytes(size), is_resp3, unpack(args)) or stop()
end

function host.sha1hex(text)
  free_bytes(100)
  return sha1hex(text)
end

local guards = {
  raise = raise, pcall = safe_pcall, xpcall = safe_xpcall, bound_nesting = bound_nesting, bound_pattern = bound_pattern,
}
local library = load_module("library", host, guards, resp, sources.cjson, sources.bit, load_module)
sources = nil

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
  stack_kib, next_check = 0, cpu_seconds() + CHECK_CPU_SECONDS
  if not compiled[sha] then compile(sha, source) end
  local lists = resp.decode(keys_and_args, 1)
  local script = setfenv(compiled[sha], library.begin_run(lists[1], lists[2], seed))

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
  local reply = library.encode_result(result, is_client_resp3)
  sethook()
  setfenv(script, {}) -- frees the script's arguments
  return reply
end

return compile, run
