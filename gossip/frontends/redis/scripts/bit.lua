-- The library `bit` for scripts: bitwise operations on 32-bit integers, which Lua 5.1 has no operators for.
--
-- As in Redis, arguments are rounded and wrap around, and results are signed.

local checks = ...

local abs, floor, frexp, format = math.abs, math.floor, math.frexp, string.format

local WORD = 2 ^ 32
local ROUNDING = 2 ^ 52 + 2 ^ 51 -- a float of this size has no fraction, so adding it rounds half to even

local function signed(word) return word >= WORD / 2 and word - WORD or word end

local bit = {}

-- Returns a number or a numeric string as an unsigned 32-bit integer, and nil for other values.
local function to_word(value)
  local number = tonumber(value)
  if not number then return nil end
  local word = abs(frexp(number + ROUNDING)) * 2 ^ 53 % WORD -- the low bits of the mantissa, also beyond 2 ^ 51
  return word == word and word or 0 -- infinity and NaN count as 0
end

-- Returns the argument at `position` of `...` as an unsigned 32-bit integer.
local function argument(position, ...)
  return to_word((select(position, ...))) or checks.wrong_type(position, "number", ...)
end

-- Defines a function of any number of arguments. A result's bit is set if `is_set[n]`, where n of two bits are set.
local function define_logic(name, is_set)
  bit[name] = function(...)
    local values, result = { ... }, argument(1, ...)
    for position = select("#", ...), 2, -1 do -- Redis reports the last wrong argument
      local left, right, weight = result, to_word(values[position]) or checks.wrong_type(position, "number", ...), 1
      result = 0
      while left + right > 0 do
        local left_bit, right_bit = left % 2, right % 2
        if is_set[left_bit + right_bit] then result = result + weight end
        left, right, weight = (left - left_bit) / 2, (right - right_bit) / 2, weight * 2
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
  bit[name] = function(...) return signed(shift(argument(1, ...), 2 ^ (argument(2, ...) % 32)) % WORD) end
end

define_shift("lshift", function(word, factor) return word * factor end)
define_shift("rshift", function(word, factor) return floor(word / factor) end)
define_shift("arshift", function(word, factor) return floor(signed(word) / factor) end)
define_shift("rol", function(word, factor) return word * factor % WORD + floor(word * factor / WORD) end)
define_shift("ror", function(word, factor) return floor(word / factor) + word % factor * WORD / factor end)

function bit.tobit(...) return signed(argument(1, ...)) end

function bit.bnot(...) return signed(WORD - 1 - argument(1, ...)) end

function bit.bswap(...)
  local word, swapped = argument(1, ...), 0
  for _ = 1, 4 do
    word, swapped = floor(word / 256), swapped * 256 + word % 256
  end
  return signed(swapped)
end

-- Returns the last `digits` hexadecimal digits, 8 by default, and in upper case if `digits` is negative.
function bit.tohex(...)
  local word = argument(1, ...)
  local digits = select("#", ...) < 2 and 8 or signed(argument(2, ...))
  return string.sub(format(digits < 0 and "%08X" or "%08x", word), 9 - math.min(abs(digits), 8))
end

return bit
