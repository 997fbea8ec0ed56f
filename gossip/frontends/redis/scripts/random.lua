-- `math.random` and `math.randomseed` for scripts. Lua's own have one state for the whole process.
--
-- The generator is POSIX's `lrand48`, as in Redis, so a seed gives the same numbers as there. Its state has 48 bits,
-- which are kept in two halves, so that each product is exact in a float.

local checks = ...

local floor = math.floor

local HALF = 2 ^ 24
local FACTOR_HIGH, FACTOR_LOW, INCREMENT = 0x5DE, 0xECE66D, 0xB
local MAX_INT = 2 ^ 31 - 1

local high, low

-- Returns a number from 0 up to, but not including, 1.
local function next_fraction()
  local product = low * FACTOR_LOW + INCREMENT
  high, low = (high * FACTOR_LOW + low * FACTOR_HIGH + floor(product / HALF)) % HALF, product % HALF
  local top_31_bits = high * 2 ^ 7 + floor(low / 2 ^ 17)
  return top_31_bits % MAX_INT / MAX_INT
end

local function random(...)
  local fraction, count = next_fraction(), select("#", ...)
  if count == 0 then return fraction end
  if count > 2 then checks.fail("wrong number of arguments") end
  local first = count == 2 and checks.int(1, ...) or 1
  local last = checks.int(count, ...)
  if first > last then checks.bad_argument(count, "interval is empty") end
  return floor(fraction * checks.to_int(last - first + 1)) + first
end

local function randomseed(...)
  local state = checks.int(1, ...) % 2 ^ 32 * 2 ^ 16 + 0x330E
  high, low = floor(state / HALF), state % HALF
end

return { random = random, randomseed = randomseed }
