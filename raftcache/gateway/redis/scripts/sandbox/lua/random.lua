-- `math.random` and `math.randomseed`. Like Redis, they use the generator of POSIX' lrand48.
local bad_argument, fail = ...
local floor, select, tonumber = math.floor, select, tonumber

local LARGEST = 2^31 - 1
local high, low = 0, 0 -- The state has 48 bits. Products of its halves are exact in a double.

-- Converts an argument as C does: to a 64-bit integer, and then to a 32-bit integer.
local function integer(name, position, value)
  local number = tonumber(value) or bad_argument(name, position, "number", value)
  if not (-2^63 < number and number < 2^63) then return 0 end
  number = (number < 0 and -floor(-number) or floor(number)) % 2^32
  return number > LARGEST and number - 2^32 or number
end

local function randomseed(seed)
  seed = integer("randomseed", 1, seed) % 2^32
  high, low = floor(seed / 256), seed % 256 * 2^16 + 0x330e
end

local function random(...)
  local product = low * 0xece66d + 11
  high, low = (high * 0xece66d + low * 0x5de + floor(product / 2^24)) % 2^24, product % 2^24
  local fraction, count = (high * 2^7 + floor(low / 2^17)) % LARGEST / LARGEST, select("#", ...)
  if count == 0 then return fraction end
  if count > 2 then fail("wrong number of arguments") end
  local first = count == 1 and 1 or integer("random", 1, (...))
  local last = integer("random", count, (select(count, ...)))
  if first > last then fail("bad argument #" .. count .. " to 'random' (interval is empty)") end
  return floor(fraction * integer("random", count, last - first + 1)) + first
end

return random, randomseed
