-- The library `struct` for scripts: packs numbers and strings into bytes, and unpacks them.
--
-- A *layout* is a string of options, one for each field, such as `>Hc0`. Sizes are those of Redis on a 64-bit,
-- little-endian machine.

local checks = ...

local abs, floor, frexp, ldexp, modf = math.abs, math.floor, math.frexp, math.ldexp, math.modf
local byte, char, find, format, match = string.byte, string.char, string.find, string.format, string.match
local rep, reverse, sub = string.rep, string.reverse, string.sub

local MAX_INTEGER_BYTES, MAX_COUNT, MAX_ALIGNMENT = 32, 2 ^ 31 - 1, 8
local SIZES = { b = 1, B = 1, h = 2, H = 2, i = 4, I = 4, l = 8, L = 8, T = 8, f = 4, d = 8, x = 1, c = 1, s = 0 }
local TAKES_COUNT = { i = true, I = true, c = true, ["!"] = true }
local IS_SIGNED = { b = true, h = true, i = true, l = true }
local FLOATS = { f = { fraction_bits = 23, bias = 127 }, d = { fraction_bits = 52, bias = 1023 } } -- IEEE 754

-- Numbers, as little-endian bytes

local function encode_integer(number, size)
  local bytes = {}
  for index = 1, size do
    bytes[index], number = index <= 8 and number % 256 or 0, floor(number / 256)
  end
  return char(unpack(bytes))
end

local function decode_integer(bytes, is_signed)
  if #bytes > 4 then -- in halves, so that the sum is rounded only once
    return decode_integer(sub(bytes, 5, 8), is_signed) * 2 ^ 32 + decode_integer(sub(bytes, 1, 4), false)
  end
  local number = 0
  for index = #bytes, 1, -1 do number = number * 256 + byte(bytes, index) end
  return is_signed and 2 * number >= 256 ^ #bytes and number - 256 ^ #bytes or number
end

-- Returns the biased exponent and the fraction of the float that is nearest to a number without a sign.
local function float_fields(number, float)
  local one, max_exponent = 2 ^ float.fraction_bits, 2 * float.bias + 1
  if number ~= number then return max_exponent, one / 2 end
  if number == math.huge then return max_exponent, 0 end
  local exponent = math.max(select(2, frexp(number)) - 1 + float.bias, 1)
  local significand, rest = modf(ldexp(number, float.fraction_bits + float.bias - exponent))
  if rest > 0.5 or rest == 0.5 and significand % 2 == 1 then significand = significand + 1 end
  if significand < one then return 0, significand end -- zero, or subnormal
  if significand == 2 * one then exponent, significand = exponent + 1, one end
  if exponent >= max_exponent then return max_exponent, 0 end
  return exponent, significand - one
end

-- A Lua number can't hold 64 bits, so these two functions treat the top two bytes of a float on their own.

local function encode_float(number, size, float)
  local exponent, fraction = float_fields(abs(number), float)
  local low_range = 256 ^ (size - 2)
  local sign = (number < 0 or 1 / number < 0) and 2 ^ 15 or 0
  local top = sign + exponent * (2 ^ float.fraction_bits / low_range) + floor(fraction / low_range)
  return encode_integer(fraction % low_range, size - 2) .. encode_integer(top, 2)
end

local function decode_float(bytes, float)
  local one, low_range, top = 2 ^ float.fraction_bits, 256 ^ (#bytes - 2), decode_integer(sub(bytes, -2))
  local exponent = floor(top % 2 ^ 15 * low_range / one)
  local fraction = top % (one / low_range) * low_range + decode_integer(sub(bytes, 1, -3))
  local number
  if exponent == 2 * float.bias + 1 then
    number = fraction == 0 and math.huge or 0 / 0
  else
    local significand = exponent == 0 and fraction or one + fraction
    number = ldexp(significand, math.max(exponent, 1) - float.bias - float.fraction_bits)
  end
  return top >= 2 ^ 15 and -number or number
end

-- Layouts

-- Returns the argument at `position` of `...` as a string.
local function text_argument(position, ...)
  local value = select(position, ...)
  if type(value) ~= "string" and type(value) ~= "number" then checks.wrong_type(position, "string", ...) end
  return value .. ""
end

-- Returns the option at `position` of a layout, the count after it or nil, and the position of the next option.
local function read_option(layout, position)
  local option = sub(layout, position, position)
  local digits = TAKES_COUNT[option] and match(layout, "^%d*", position + 1) or ""
  local count = tonumber(digits)
  if count and count > MAX_COUNT then checks.fail("integral size overflow") end
  if count and count > MAX_INTEGER_BYTES and (option == "i" or option == "I") then
    checks.fail(format("integral size %d is larger than limit of %d", count, MAX_INTEGER_BYTES))
  end
  return option, count, position + 1 + #digits
end

-- Calls `visit(option, size, padding, order)` for each field of a layout. `visit` returns the offset at which the field
-- ends. `padding` is the number of bytes before the field, and `order` converts to and from little-endian bytes.
local function each_field(layout, offset, visit)
  layout = match(layout, "^%Z*") -- Redis reads it as a C string
  local position, alignment, order = 1, 1, tostring
  while position <= #layout do
    local option, count
    option, count, position = read_option(layout, position)
    if SIZES[option] then
      local size = count or SIZES[option]
      local is_aligned = size > 0 and option ~= "c"
      offset = visit(option, size, is_aligned and -offset % math.min(size, alignment) or 0, order)
    elseif option == "!" then
      alignment = count or MAX_ALIGNMENT
      if frexp(alignment) ~= 0.5 then checks.fail(format("alignment %d is not a power of 2", alignment)) end
    elseif option == "<" or option == ">" then
      order = option == ">" and reverse or tostring
    elseif option ~= " " then
      checks.bad_argument(1, format("invalid format option '%s'", option))
    end
  end
  return offset
end

local struct = {}

-- Returns the values after the layout as one string.
function struct.pack(...)
  local arguments, position = { ... }, 1
  local parts, length = {}, 0

  local function refuse(expected)
    checks.bad_argument(position, format("%s expected, got %s", expected, type(arguments[position])))
  end

  local function encode(option, size, order)
    if option == "x" then return "\0" end
    position = position + 1
    local value = arguments[position]
    if option == "c" or option == "s" then
      local text = (type(value) == "string" or type(value) == "number") and value .. "" or refuse("string")
      if #text < size then checks.bad_argument(position + 1, "string too short") end -- Redis names the next argument
      return option == "s" and text .. "\0" or size == 0 and text or sub(text, 1, size)
    end
    local number = tonumber(value) or refuse("number")
    if FLOATS[option] then return order(encode_float(number, size, FLOATS[option])) end
    if number - number ~= 0 then checks.bad_argument(position, "number is not finite") end
    return order(encode_integer(modf(number), size))
  end

  each_field(text_argument(1, ...), 0, function(option, size, padding, order)
    parts[#parts + 1] = rep("\0", padding) .. encode(option, size, order)
    length = length + #parts[#parts]
    return length
  end)
  return (table.concat(parts))
end

-- Returns the values in a string, from an optional position on, and then the position after them.
function struct.unpack(...)
  local layout, data = text_argument(1, ...), text_argument(2, ...)
  local offset = select(3, ...) == nil and 0 or checks.int(3, ...) - 1
  if offset < 0 then checks.bad_argument(3, "offset must be 1 or greater") end
  local values = {}

  local function take(size)
    if size < 0 or offset + size > #data then checks.bad_argument(2, "data string too short") end
    offset = offset + size
    return sub(data, offset - size + 1, offset)
  end

  each_field(layout, offset, function(option, size, padding, order)
    take(padding)
    local value = take(size)
    if option == "s" then
      value = take((find(data, "\0", offset + 1, true) or checks.fail("unfinished string in data")) - offset - 1)
      take(1)
    elseif option == "c" and size == 0 then -- the previous value is the length, and is not returned
      value = take((modf(tonumber((table.remove(values))) or checks.fail("format 'c0' needs a previous size"))))
    elseif FLOATS[option] then
      value = decode_float(order(value), FLOATS[option])
    elseif option ~= "c" and option ~= "x" then
      value = decode_integer(order(value), IS_SIGNED[option])
    end
    if option ~= "x" then values[#values + 1] = value end
    return offset
  end)
  values[#values + 1] = offset + 1
  return unpack(values)
end

-- Returns the number of bytes that a layout of fixed size takes.
function struct.size(...)
  local length = 0
  each_field(text_argument(1, ...), 0, function(option, size, padding)
    if option == "s" or option == "c" and size == 0 then
      checks.bad_argument(1, format("option '%s' has no fixed size", option == "s" and "s" or "c0"))
    end
    length = length + padding + size
    return length
  end)
  return length
end

return struct
