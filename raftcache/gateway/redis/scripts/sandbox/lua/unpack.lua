-- `cmsgpack.unpack`. Job systems call it in most scripts, and a call to Python would cost more
-- than the decoding.
local fail = ...
local byte, sub, floor, ldexp = string.byte, string.sub, math.floor, math.ldexp
local huge, type, unpack = math.huge, type, unpack

local DEPTH_MAX = 1000
local NAN = tonumber("nan")

local function require_bytes(data, position, size)
  if position + size - 1 > #data then fail("Missing bytes in input.") end
end

-- Each reader returns a value and the position after it.

local function read_unsigned(data, position, size)
  require_bytes(data, position, size)
  local number = 0
  for index = position, position + size - 1 do number = number * 256 + byte(data, index) end
  return number, position + size
end

local function read_signed(data, position, size)
  if size == 8 then -- Read two halves, so that the number is rounded only once.
    local high, low = read_signed(data, position, 4), read_unsigned(data, position + 4, 4)
    return high * 2 ^ 32 + low, position + 8
  end
  local number, range = read_unsigned(data, position, size), 256 ^ size
  return number < range / 2 and number or number - range, position + size
end

local function read_float(data, position, size)
  local high = read_unsigned(data, position, 4)
  local bias, unit = 127, 2 ^ 23
  if size == 8 then bias, unit = 1023, 2 ^ 20 end
  local exponent, fraction = floor(high % 2 ^ 31 / unit), high % unit / unit
  if size == 8 then fraction = fraction + read_unsigned(data, position + 4, 4) / 2 ^ 52 end
  local number
  if exponent == 0 then
    number = ldexp(fraction, 1 - bias)
  elseif exponent <= 2 * bias then
    number = ldexp(1 + fraction, exponent - bias)
  else
    number = fraction == 0 and huge or NAN
  end
  return high < 2 ^ 31 and number or -number, position + size
end

local function read_string(data, position, size)
  require_bytes(data, position, size)
  return sub(data, position, position + size - 1), position + size
end

local read_value

local function read_array(data, position, count, depth)
  local array = {}
  for index = 1, count do array[index], position = read_value(data, position, depth + 1) end
  return array, position
end

local function read_map(data, position, count, depth)
  local map = {}
  for _ = 1, count do
    local key, value
    key, position = read_value(data, position, depth + 1)
    value, position = read_value(data, position, depth + 1)
    if key == nil or key ~= key then fail("table index is nil or NaN") end
    map[key] = value
  end
  return map, position
end

-- Maps the first byte of an encoded value to a constant or to a reader. A reader comes with the
-- value's fixed size, or with the size of its length prefix.
local formats = {
  [0xc0] = {}, [0xc2] = {value = false}, [0xc3] = {value = true},
  [0xca] = {read = read_float, size = 4}, [0xcb] = {read = read_float, size = 8},
  [0xcf] = {read = read_signed, size = 8}, -- Redis reads it as signed.
}
for n = -32, 127 do formats[n % 256] = {value = n} end
for n = 0, 31 do formats[0xa0 + n] = {read = read_string, size = n} end
for n = 0, 15 do
  formats[0x80 + n] = {read = read_map, size = n}
  formats[0x90 + n] = {read = read_array, size = n}
end
for n = 0, 3 do formats[0xd0 + n] = {read = read_signed, size = 2 ^ n} end
for n = 0, 2 do
  formats[0xcc + n] = {read = read_unsigned, size = 2 ^ n}
  formats[0xd9 + n] = {read = read_string, length_size = 2 ^ n}
end
for n = 0, 1 do
  formats[0xdc + n] = {read = read_array, length_size = 2 + 2 * n}
  formats[0xde + n] = {read = read_map, length_size = 2 + 2 * n}
end

function read_value(data, position, depth)
  require_bytes(data, position, 1)
  if depth > DEPTH_MAX then fail("The input is nested too deeply.") end
  local format = formats[byte(data, position)]
  if not format then fail("Bad data format in input.") end
  local value, size = format.value, format.size
  position = position + 1
  if format.length_size then size, position = read_unsigned(data, position, format.length_size) end
  if size then value, position = format.read(data, position, size, depth) end
  return value, position
end

return function(data)
  if type(data) ~= "string" then fail("bad arguments to 'cmsgpack.unpack'") end
  local values, count, position = {}, 0, 1
  while position <= #data do
    count = count + 1
    values[count], position = read_value(data, position, 0)
  end
  return unpack(values, 1, count)
end
