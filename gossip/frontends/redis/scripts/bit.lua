-- The library `bit` for scripts: bitwise operations on 32-bit integers, which Lua 5.1 has no operators for.
--
-- As in Redis, arguments are rounded and wrap around, and results are signed.

local raise = ... -- raises an error at the script's current line

local floor, format = math.floor, string.format

local WORD = 2 ^ 32
local ROUNDING = 2 ^ 52 + 2 ^ 51 -- a float of this size has no fraction, so adding it rounds half to even

local function signed(word) return word >= WORD / 2 and word - WORD or word end

local bit = {}

-- Returns argument number `position` of the function `name` as an unsigned 32-bit integer.
local function argument(name, position, value)
  local number = tonumber(value)
  if not number then
    raise(format("bad argument #%d to '%s' (number expected, got %s)", position, name, type(value)))
  end
  local word = (number + ROUNDING - ROUNDING) % WORD
  return word == word and word or 0 -- infinity and NaN count as 0
end

-- Defines a function of any number of arguments. A result's bit is set if `is_set[n]`, where n of two bits are set.
local function define_logic(name, is_set)
  bit[name] = function(...)
    local values = { ... }
    local result = argument(name, 1, values[1])
    for position = 2, select("#", ...) do
      local left, right, weight = result, argument(name, position, values[position]), 1
      result = 0
      while left + right > 0 do
        if is_set[left % 2 + right % 2] then result = result + weight end
        left, right, weight = floor(left / 2), floor(right / 2), weight * 2
      end
    end
    return signed(result)
  end
end

define_logic("band", { false, true })
define_logic("bor", { true, true })
define_logic("bxor", { true, false })

-- Defines a shift or rotation. `shift` gets a word, and 2 to the power of the number of bits to shift by.
local function define_shift(name, shift)
  bit[name] = function(value, count)
    return signed(shift(argument(name, 1, value), 2 ^ (argument(name, 2, count) % 32)) % WORD)
  end
end

define_shift("lshift", function(word, factor) return word * factor end)
define_shift("rshift", function(word, factor) return floor(word / factor) end)
define_shift("arshift", function(word, factor) return floor(signed(word) / factor) end)
define_shift("rol", function(word, factor) return word * factor % WORD + floor(word * factor / WORD) end)
define_shift("ror", function(word, factor) return floor(word / factor) + word % factor * WORD / factor end)

function bit.tobit(value) return signed(argument("tobit", 1, value)) end

function bit.bnot(value) return signed(WORD - 1 - argument("bnot", 1, value)) end

function bit.bswap(value)
  local word, swapped = argument("bswap", 1, value), 0
  for _ = 1, 4 do
    word, swapped = floor(word / 256), swapped * 256 + word % 256
  end
  return signed(swapped)
end

-- Returns the last `digits` hexadecimal digits, 8 by default, and in upper case if `digits` is negative.
function bit.tohex(value, digits)
  local word = argument("tohex", 1, value)
  digits = digits == nil and 8 or signed(argument("tohex", 2, digits))
  return string.sub(format(digits < 0 and "%08X" or "%08x", word), 9 - math.min(math.abs(digits), 8))
end

return bit
