-- The library `bit`. It computes with unsigned 32-bit numbers, and returns signed numbers.
local bad_argument = ...
local abs, floor, frexp, huge, min = math.abs, math.floor, math.frexp, math.huge, math.min
local select, tonumber = select, tonumber

-- As in Redis, the result is the low 32 bits of the double `value + 2^52 + 2^51`.
local function unsigned(name, position, value)
  local sum = abs((tonumber(value) or bad_argument(name, position, "number", value)) + 3 * 2^51)
  return sum < huge and frexp(sum) * 2^53 % 2^32 or 0
end

local function signed(x) return (x + 2^31) % 2^32 - 2^31 end

local common = {[0] = 0} -- common[16 * x + y] is the bitwise AND of the hex digits x and y.
for index = 1, 255 do
  local x, y = floor(index / 16), index % 16
  common[index] = 2 * common[16 * floor(x / 2) + floor(y / 2)] + x * y % 2
end

local function both(x, y)
  local result, place = 0, 1
  while x > 0 and y > 0 do
    local a, b = x % 16, y % 16
    result = result + common[16 * a + b] * place
    x, y, place = (x - a) / 16, (y - b) / 16, place * 16
  end
  return result
end

local function rotated(x, n) return x * 2^n % 2^32 + floor(x / 2^(32 - n)) end

local bit = {}

for name, combine in pairs({
  band = both,
  bor = function(x, y) return x + y - both(x, y) end,
  bxor = function(x, y) return x + y - 2 * both(x, y) end,
}) do
  bit[name] = function(...)
    local x = unsigned(name, 1, (...))
    for n = 2, select("#", ...) do x = combine(x, unsigned(name, n, (select(n, ...)))) end
    return signed(x)
  end
end

for name, shift in pairs({
  lshift = function(x, n) return x * 2^n % 2^32 end,
  rshift = function(x, n) return floor(x / 2^n) end,
  arshift = function(x, n) return floor(signed(x) / 2^n) end,
  rol = rotated,
  ror = function(x, n) return rotated(x, -n % 32) end,
}) do
  bit[name] = function(x, n)
    return signed(shift(unsigned(name, 1, x), unsigned(name, 2, n) % 32))
  end
end

function bit.tobit(x) return signed(unsigned("tobit", 1, x)) end

function bit.bnot(x) return signed(-1 - unsigned("bnot", 1, x)) end

function bit.bswap(x)
  x = unsigned("bswap", 1, x)
  return signed(both(rotated(x, 8), 0x00ff00ff) + both(rotated(x, 24), 0xff00ff00))
end

function bit.tohex(x, ...)
  x = unsigned("tohex", 1, x)
  local digits = select("#", ...) == 0 and 8 or signed(unsigned("tohex", 2, (...)))
  return (digits < 0 and "%08X" or "%08x"):format(x):sub(9 - min(8, abs(digits)))
end

return bit
