-- Checks the arguments of library functions that are written in Lua, and raises their errors as a C function does:
-- with the line of the script's call, and with the name that the script has used.
--
-- An *exported* function is one that scripts can call. Errors find it on the stack, so it must not make a tail call to
-- code that can fail.

local format, match, getinfo, modf = string.format, string.match, debug.getinfo, math.modf

local FILES_WITH_GUARDS = { library = true, sandbox = true }

local checks = {}

local names = {} -- by exported function

-- Marks the functions in the table `library` as exported, and returns the table.
function checks.export(library)
  for name, value in pairs(library) do
    if type(value) == "function" then names[value] = names[value] or name end
  end
  return library
end

-- Describes the call of the innermost exported function: the prefix for errors, the name, and whether it is a method.
local function describe_call()
  local level = 2
  while not names[getinfo(level, "f").func] do level = level + 1 end
  local callee, caller = getinfo(level, "fn"), getinfo(level + 1, "Sl")
  if caller.what == "tail" then return "user_script:?: ", names[callee.func], false end -- Lua keeps no frame for it
  local prefix = caller.what == "C" and "" or format("%s:%d: ", caller.short_src, caller.currentline)
  return prefix, callee.name or "?", callee.namewhat == "method"
end

function checks.fail(message) error(describe_call() .. message, 0) end

function checks.bad_argument(position, reason)
  local _, name, is_method = describe_call()
  if is_method and position == 1 then checks.fail(format("calling '%s' on bad self (%s)", name, reason)) end
  checks.fail(format("bad argument #%d to '%s' (%s)", is_method and position - 1 or position, name, reason))
end

-- Raises the error for the argument at `position` of `...`, which lacks the type `expected`.
function checks.wrong_type(position, expected, ...)
  local found = position > select("#", ...) and "no value" or type((select(position, ...)))
  checks.bad_argument(position, format("%s expected, got %s", expected, found))
end

-- Returns a number as a C `int`: without its fraction, and wrapped around to 32 bits. Infinity and NaN give 0.
function checks.to_int(number)
  local word = modf(number) % 2 ^ 32
  return word >= 2 ^ 31 and word - 2 ^ 32 or word == word and word or 0
end

-- Returns the argument at `position` of `...` as a C `int`.
function checks.int(position, ...)
  return checks.to_int(tonumber((select(position, ...))) or checks.wrong_type(position, "number", ...))
end

local function rethrow(problem)
  local file, message = match(type(problem) == "string" and problem or "", "^(%l+):%d+: (.*)")
  if not FILES_WITH_GUARDS[file] then error(problem, 0) end
  local position, reason = match(message, "^bad argument #(%d+) to '.-' %((.*)%)$")
  if position then checks.bad_argument(tonumber(position), reason) end
  checks.fail(message)
end

local function check_outcome(is_ok, ...)
  if not is_ok then rethrow((...)) end
  return is_ok, ...
end

-- Returns a function to export for `guarded`, which calls one of Lua's C functions. That function's errors would name
-- the guard as its caller; now they name the script. Other errors, such as those of callbacks, pass unchanged.
function checks.transparent(guarded)
  return function(...) return select(2, check_outcome(pcall(guarded, ...))) end
end

return checks
