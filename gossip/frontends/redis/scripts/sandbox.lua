-- Runs scripts within their limits. `library.lua` has the globals that they see.
--
-- Invariants:
--
-- - Allowlist: a script reaches only the values that `library.lua` lists. None of them loads code, opens a file, or is
--   a Python object.
-- - No state: each run gets new tables for its globals and libraries, so nothing that it does outlasts it.
-- - Limits can't be caught: once a limit is hit, `pcall` raises the error again. There are no coroutines, finalizers or
--   message handlers of scripts, because Lua would run these without the hook that checks the time.
-- - Limits hold between library calls: the hook runs between instructions, so it can't interrupt a C function. Most of
--   these take time by the size of their arguments, but a pattern that backtracks can run without bound.
-- - No stack overflow: library functions that recurse in C are bounded, because a node's threads have small stacks.

-- The functions of interpreter.py; the limit on live data, which is half of the heap; the bytes from which it warns;
-- and the texts of the other Lua files, by name.
local add_arguments, call_command, is_late, sha1hex, log = ...
local max_bytes, warn_bytes, redis_version, sources = select(6, ...)

-- Runs another Lua file of this folder with the given arguments, and returns its result.
local function load_module(name, ...) return assert(loadstring(sources[name], "=" .. name))(...) end

local format, gsub, sub = string.format, string.gsub, string.sub
local getinfo, sethook, cpu_seconds = debug.getinfo, debug.sethook, os.clock

local SOURCE = "@user_script"
local OUT_OF_MEMORY = "not enough memory" -- Lua's own message
local HOOK_INSTRUCTIONS = 100 -- between two calls of the hook, which costs about as much as 30 instructions
local SLOW_HOOK_INSTRUCTIONS = 5 -- the same while instructions are slow, because they call the library on large values
local CHECK_CPU_SECONDS = 0.005 -- CPU time between two calls of `is_late`, which has to wait for the GIL
local SLOW_SECONDS = 0.005 -- instructions count as slow if such a call is this much overdue
local MAX_ARGUMENTS_PER_CALL = 1000 -- `unpack` and lupa both fail near 8,000 values
local MAX_STACK_KIB = 48 -- for nested calls of pcall, gsub and sort; a thread's stack has at least 128 KiB
local MAX_PATTERN_OPERATORS = 200
local MAX_BRIEF_PATTERN_STEPS = 1e7 -- the hook can't stop a pattern that backtracks

-- The state of the current run
local is_stopped, must_be_brief, stack_kib
local next_check -- the CPU time at which the hook calls `is_late`
local live_bytes, peak_bytes, measure_at -- the latest and the largest measurement, and the heap size for the next one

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

-- Lua 5.1 collects no garbage when an allocation fails, and its incremental collector falls behind large strings. With
-- these settings, it collects all garbage at once whenever the heap has grown by half, so garbage can't fill the heap.
collectgarbage("setstepmul", 0)
collectgarbage("setpause", 150)

local function heap_bytes() return collectgarbage("count") * 1024 end

-- Measures the live data. That takes a full collection, so the next one is due only near the limit, and after the heap
-- has grown by an eighth of the limit.
local function measure()
  collectgarbage()
  live_bytes = heap_bytes()
  peak_bytes, measure_at = math.max(peak_bytes, live_bytes), math.max(warn_bytes, live_bytes + max_bytes / 8)
end

-- Stops the script if it holds too much. Otherwise returns how many bytes Python may return. Python must never run into
-- the heap's limit, because Lua would unwind the stack past Python's frames.
local function check_memory()
  if live_bytes > max_bytes or heap_bytes() >= measure_at then measure() end
  if live_bytes > max_bytes then stop() end
  return math.min(max_bytes, 1.75 * max_bytes - heap_bytes())
end

-- The hook. It reads the CPU time of the process, which is never behind that of the script, and needs no GIL.
local function check_time()
  local overdue_seconds = cpu_seconds() - next_check
  if overdue_seconds < 0 then return end
  sethook(check_time, "", overdue_seconds > SLOW_SECONDS and SLOW_HOOK_INSTRUCTIONS or HOOK_INSTRUCTIONS)
  if is_late() then stop() end
  if heap_bytes() >= measure_at then measure() end
  next_check = cpu_seconds() + CHECK_CPU_SECONDS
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
  if type(problem) ~= "table" then return false, problem end
  local text = rawget(problem, "err")
  if type(text) == "string" or type(text) == "number" then return false, text end
  return false, problem, text
end

local function safe_pcall(...)
  if select("#", ...) == 0 then raise("bad argument #1 to 'pcall' (value expected)") end
  return with_error_text(protect(...))
end

local function safe_xpcall(action, handler)
  local function handle(is_ok, ...)
    if is_ok then return true, ... end
    local is_handled, result = protect(type(handler) == "function" and handler, (...))
    if is_handled then return false, result end
    return false, "error in error handling"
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
  return function(...)
    local text, pattern, _, is_plain = ...
    if type(pattern) ~= "string" or has_plain_flag and is_plain then return action(...) end
    if #pattern > MAX_PATTERN_OPERATORS then
      local _, operators = gsub(pattern, "[()?*+-]", "")
      if operators > MAX_PATTERN_OPERATORS then raise("pattern too complex") end
    end
    if must_be_brief then
      local _, repetitions = gsub(pattern, "[?*+-]", "")
      local length = type(text) == "string" and #text or 32
      if (length + 2) ^ (repetitions + 1) * #pattern > MAX_BRIEF_PATTERN_STEPS and is_late(true) then stop() end
    end
    return action(...)
  end
end

-- The globals of scripts

local host = { redis_version = redis_version, log = log }

-- Returns the reply to a command as RESP. `args` are its name and arguments, and `size` is their number of bytes.
function host.call_command(args, size, is_resp3)
  if size > max_bytes then stop() end -- Python copies each argument, also if they are all the same string
  if #args <= MAX_ARGUMENTS_PER_CALL then return call_command(check_memory(), is_resp3, unpack(args)) or stop() end
  for first = 1, #args, MAX_ARGUMENTS_PER_CALL do
    add_arguments(first == 1, unpack(args, first, math.min(first + MAX_ARGUMENTS_PER_CALL - 1, #args)))
  end
  return call_command(check_memory(), is_resp3) or stop()
end

function host.sha1hex(text)
  check_memory()
  return sha1hex(text)
end

local guards = {
  raise = raise, pcall = safe_pcall, xpcall = safe_xpcall, bound_nesting = bound_nesting, bound_pattern = bound_pattern,
  load_module = load_module,
}
local library = load_module("library", host, guards, resp)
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

-- Returns the script's result or error as RESP, and the most live bytes that were measured, if any.
local function run(sha, source, keys_and_args, is_client_resp3, seed, is_brief)
  must_be_brief = is_brief
  stack_kib, next_check = 0, cpu_seconds() + CHECK_CPU_SECONDS
  live_bytes, peak_bytes, measure_at = 0, 0, warn_bytes
  if not compiled[sha] then compile(sha, source) end
  local lists = resp.decode(keys_and_args, 1)
  keys_and_args, source = nil, nil -- they would count as the script's live data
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

  sethook(check_time, "", HOOK_INSTRUCTIONS)
  local is_ok, result = xpcall(script, describe)
  if is_stopped or not is_ok and type(result) ~= "table" then stop() end
  local reply = library.encode_result(result, is_client_resp3)
  sethook()
  setfenv(script, {}) -- frees the script's arguments
  return reply, peak_bytes
end

return compile, run, collectgarbage
