-- The library `redis` for scripts.

-- `host` has the ways out to Python. `run.is_resp3` says in which protocol the current script gets its replies.
local host, resp, run = ...

local format, match, sub, concat, modf = string.format, string.match, string.sub, table.concat, math.modf

local MAX_LOG_BYTES = 500

local redis = {
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
  REDIS_VERSION = host.redis_version,
}
local major, minor, patch = match(host.redis_version, "(%d+)%.(%d+)%.(%d+)")
redis.REDIS_VERSION_NUM = major * 0x10000 + minor * 0x100 + patch

local function fail(message) error({ err = "ERR " .. message }) end

-- Returns a string or a number as a string, and nil for other values.
local function to_text(value) return (type(value) == "string" or type(value) == "number") and tostring(value) or nil end

-- Returns a number or a numeric string without its fraction, and 0 for other values.
local function to_integer(value) return (modf(tonumber(value) or 0)) end

-- Commands

-- Returns a command's name and arguments as a list of strings, and their number of bytes; or nil and an error reply.
local function parse_command(...)
  local args, size, count = { ... }, 0, select("#", ...)
  if count == 0 then return nil, { err = "ERR Please specify at least one argument for this redis lib call" } end
  for index = 1, count do
    if type(args[index]) == "number" then args[index] = format("%.17g", args[index]) end
    if type(args[index]) ~= "string" then
      return nil, { err = "ERR Lua redis lib command arguments must be strings or integers" }
    end
    size = size + #args[index]
  end
  return args, size
end

local function run_command(args, size_or_problem)
  if not args then return size_or_problem end
  return (resp.decode(host.call_command(args, size_or_problem, run.is_resp3), 1))
end

function redis.pcall(...) return (run_command(parse_command(...))) end

function redis.call(...)
  local reply = run_command(parse_command(...))
  if type(reply) == "table" and reply.err then error(reply) end
  return reply
end

function redis.setresp(...)
  if select("#", ...) ~= 1 then fail("redis.setresp() requires one argument.") end
  local version = to_integer(...)
  if version ~= 2 and version ~= 3 then fail("RESP version must be 2 or 3.") end
  run.is_resp3 = version == 3
end

-- Replies

local function is_one_string(...) return select("#", ...) == 1 and type((...)) == "string" end

function redis.error_reply(...)
  if not is_one_string(...) then return { err = "ERR wrong number or type of arguments" } end
  local text = match(..., "^%-?(%Z*)")
  local code, message = match(text, "^([^ ]*) (.*)")
  return { err = (code or "ERR") .. " " .. resp.trim_line_ends(message or text) }
end

function redis.status_reply(...) return is_one_string(...) and { ok = ... } or redis.error_reply() end

-- Helpers

function redis.sha1hex(...)
  if select("#", ...) ~= 1 then fail("wrong number of arguments") end
  return host.sha1hex(to_text(...) or "")
end

function redis.log(...)
  local args, count = { ... }, select("#", ...)
  if count < 2 then fail("redis.log() requires two arguments or more.") end
  if not tonumber(args[1]) then fail("First argument must be a number (log level).") end
  local level, words = to_integer(args[1]), {}
  if not (level >= redis.LOG_DEBUG and level <= redis.LOG_WARNING) then fail("Invalid debug level.") end
  for index = 2, count do words[#words + 1] = to_text(args[index]) end
  host.log(level == redis.LOG_WARNING, sub(concat(words, " "), 1, MAX_LOG_BYTES))
end

-- Functions without an effect: a node always replicates a script's writes, and has neither ACLs nor a debugger.

function redis.replicate_commands() return true end

function redis.set_repl(...)
  if select("#", ...) ~= 1 then fail("redis.set_repl() requires two arguments.") end -- Redis' text, but it takes one
  local flags = to_integer(...)
  if not (flags >= redis.REPL_NONE and flags <= redis.REPL_ALL) then
    fail("Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.")
  end
end

function redis.acl_check_cmd(...)
  local args, problem = parse_command(...)
  if not args then error(problem) end
  return true
end

function redis.breakpoint() return false end

function redis.debug() end

return redis
