-- The library `cjson`, and a function that restores its default settings.
local bad_argument, fail, readable = ...
local char, concat, match = string.char, table.concat, string.match
local abs, floor, huge, max = math.abs, math.floor, math.huge, math.max
local next, rawget, select, type = next, rawget, select, type
local modf, tonumber, tostring = math.modf, tonumber, tostring

local DEFAULTS = {
  encode_max_depth = 1000, decode_max_depth = 1000, encode_number_precision = 14,
  encode_invalid_numbers = false, decode_invalid_numbers = true, encode_keep_buffer = true,
  sparse_convert = false, sparse_ratio = 2, sparse_safe = 10,
}
local settings = DEFAULTS -- Copied on every change, so DEFAULTS is never modified.

local null = newproxy(true)
getmetatable(null).__tostring = function() return "userdata: (nil)" end
getmetatable(null).__metatable = false

local unescaped = {
  b = "\b", f = "\f", n = "\n", r = "\r", t = "\t", ['"'] = '"', ["/"] = "/", ["\\"] = "\\",
}
local escaped = {["\127"] = "\\u007f"}
for code = 0, 31 do escaped[char(code)] = ("\\u%04x"):format(code) end
for letter, character in pairs(unescaped) do escaped[character] = "\\" .. letter end

-- Returns the highest index of a table, or 0 if it has other keys than indexes.
local function length_of(value)
  local length, count = 0, 0
  for key in next, value do
    if type(key) ~= "number" or key < 1 or key ~= floor(key) then return 0 end
    length, count = max(length, key), count + 1
  end
  local ratio = settings.sparse_ratio
  if ratio == 0 or length <= max(settings.sparse_safe, ratio * count) then return length end
  if not settings.sparse_convert then fail("Cannot serialise table: excessively sparse array") end
  return 0
end

local function encode_number(value)
  local digits = settings.encode_number_precision
  if abs(value) < huge then return ("%." .. digits .. "g"):format(value) end
  local allowed = settings.encode_invalid_numbers
  if not allowed then fail("Cannot serialise number: must not be NaN or Inf") end
  if allowed == "null" then return "null" end
  return value == value and tostring(value) or "nan"
end

local function encode(value, depth)
  local kind = type(value)
  if kind == "string" then return '"' .. value:gsub('[%z\1-\31"/\\\127]', escaped) .. '"' end
  if value == nil or value == null then return "null" end
  if kind == "boolean" then return tostring(value) end
  if kind == "number" then return (encode_number(value)) end
  if kind ~= "table" then fail("Cannot serialise " .. kind .. ": type not supported") end
  if depth > settings.encode_max_depth then
    fail("Cannot serialise, excessive nesting (" .. depth .. ")")
  end
  value = readable("encode", value)
  local parts = {}
  for n = 1, length_of(value) do parts[n] = encode(rawget(value, n), depth + 1) end
  if parts[1] then return "[" .. concat(parts, ",") .. "]" end
  for key, item in next, value do
    if type(key) ~= "string" and type(key) ~= "number" then
      fail("Cannot serialise " .. type(key) .. ": table key must be a number or string")
    end
    local name = type(key) == "number" and '"' .. encode(key) .. '"' or encode(key)
    parts[#parts + 1] = name .. ":" .. encode(item, depth + 1)
  end
  return "{" .. concat(parts, ",") .. "}"
end

-- The read functions take a text and a position, and return a value and the next position.

local function refuse(expected, found, at)
  fail(("Expected %s but found %s at character %d"):format(expected, found, at))
end

local function read_code_point(text, at)
  local code, after = tonumber(match(text, "^\\u(%x%x%x%x)", at) or "d800", 16), at + 6
  if code >= 0xd800 and code < 0xe000 then
    local low = code < 0xdc00 and match(text, "^\\u%x%x%x%x\\u([dD][c-fC-F]%x%x)", at)
    if not low then refuse("value", "invalid unicode escape code", at) end
    code, after = 0x10000 + code % 1024 * 1024 + tonumber(low, 16) % 1024, at + 12
  end
  if code < 128 then return char(code), after end
  local rest, room = "", 64 -- In UTF-8, each continuation byte leaves the first byte a bit less.
  repeat
    rest, code, room = char(128 + code % 64) .. rest, floor(code / 64), room / 2
  until code < room
  return char(256 - 2 * room + code) .. rest, after
end

local function read_string(text, at)
  local plain, after = match(text, '^([^%z"\\]*)"()', at)
  if plain then return plain, after end
  local parts = {}
  while true do
    local part, stop, mark = match(text, '^([^%z"\\]*)()(["\\]?)', at)
    parts[#parts + 1] = part
    if mark == '"' then return concat(parts), stop + 1 end
    if mark == "" then refuse("value", "unexpected end of string", stop) end
    local letter = text:sub(stop + 1, stop + 1)
    part, at = unescaped[letter], stop + 2
    if letter == "u" then part, at = read_code_point(text, stop) end
    parts[#parts + 1] = part or refuse("value", "invalid escape code", stop)
  end
end

local MARKS = {
  ["{"] = "T_OBJ_BEGIN", ["}"] = "T_OBJ_END", ["["] = "T_ARR_BEGIN", ["]"] = "T_ARR_END",
  [":"] = "T_COLON", [","] = "T_COMMA", [""] = "T_END", ["\0"] = "T_END",
}

-- Whether a word is one of the numbers that JSON lacks: +1, 01, 0x10, inf and nan.
local function is_invalid_number(word)
  return match(word, "^%+") or match(word, "^%-?0[%dxX]") or match(word, "^%-?[iInN]")
end

-- Also returns the token's name in Redis' error messages, and the token's position.
local function read_token(text, from)
  local at, first = match(text, "^[ \t\r\n]*()(.?)", from)
  if MARKS[first] then return nil, at + 1, MARKS[first], at end
  if first == '"' then
    local value, after = read_string(text, at + 1)
    return value, after, "T_STRING", at
  end
  local word, after = match(text, "^([%w.+-]*)()", at)
  if word == "null" then return null, after, "T_NULL", at end
  if word == "true" or word == "false" then return word == "true", after, "T_BOOLEAN", at end
  local number = first ~= "." and tonumber(word)
  if not settings.decode_invalid_numbers and is_invalid_number(word) then number = nil end
  if number then return number, after, "T_NUMBER", at end
  return nil, at, match(first, "[%d+-]") and "invalid number" or "invalid token", at
end

local function read_value(text, depth, value, after, token, at)
  if value ~= nil then return value, after end
  local is_array = token == "T_ARR_BEGIN"
  if not is_array and token ~= "T_OBJ_BEGIN" then refuse("value", token, at) end
  if depth > settings.decode_max_depth then
    fail(("Found too many nested data structures (%d) at character %d"):format(depth, at))
  end
  local result, last, key = {}, is_array and "T_ARR_END" or "T_OBJ_END", 0
  value, after, token, at = read_token(text, after)
  if token == last then return result, after end
  while true do
    key = is_array and key + 1 or value
    if not is_array then
      if token ~= "T_STRING" then refuse("object key string", token, at) end
      value, after, token, at = read_token(text, after)
      if token ~= "T_COLON" then refuse("colon", token, at) end
      value, after, token, at = read_token(text, after)
    end
    result[key], after = read_value(text, depth + 1, value, after, token, at)
    value, after, token, at = read_token(text, after)
    if token == last then return result, after end
    if token ~= "T_COMMA" then
      refuse(is_array and "comma or array end" or "comma or object end", token, at)
    end
    value, after, token, at = read_token(text, after)
  end
end

local cjson = {null = null}

function cjson.encode(...)
  if select("#", ...) ~= 1 then fail("bad argument #1 to 'encode' (expected 1 argument)") end
  return (encode(..., 1))
end

function cjson.decode(...)
  if select("#", ...) ~= 1 then fail("bad argument #1 to 'decode' (expected 1 argument)") end
  local text = type(...) == "number" and tostring(...) or ...
  if type(text) ~= "string" then bad_argument("decode", 1, "string", text) end
  if text:byte(2) == 0 then fail("JSON parser does not support UTF-16 or UTF-32") end
  local value, after = read_value(text, 1, read_token(text, 1))
  local _, _, token, at = read_token(text, after)
  if token ~= "T_END" then refuse("the end", token, at) end
  return value
end

-- The functions that check a setting take the name of the caller and a value, and return the value.

local function switch(name, value)
  if value == true or value == "on" then return true end
  if value ~= false and value ~= "off" then
    fail("bad argument #1 to '" .. name .. "' (invalid option)")
  end
  return false
end

local function switch_or_null(name, value)
  return value == "null" and value or switch(name, value)
end

local function integer(least, most)
  return function(name, value)
    local number = modf(tonumber(value) or bad_argument(name, 1, "number", value)) + 0
    if number >= least and number <= most then return number end
    fail(("bad argument #1 to '%s' (expected integer between %d and %d)"):format(name, least, most))
  end
end

-- Changes a setting unless the value is nil, and returns the setting.
local function configure(name, setting, check, value)
  if value ~= nil then
    local changed = {}
    for key, item in next, settings do changed[key] = item end
    changed[setting] = check(name, value)
    settings = changed
  end
  return settings[setting]
end

local function limit_arguments(name, most, count)
  if count > most then
    fail(("bad argument #%d to '%s' (found too many arguments)"):format(most + 1, name))
  end
end

local INT_MAX = 2^31 - 1
for name, check in pairs({
  encode_max_depth = integer(1, INT_MAX), decode_max_depth = integer(1, INT_MAX),
  encode_number_precision = integer(1, 14), encode_keep_buffer = switch,
  encode_invalid_numbers = switch_or_null, decode_invalid_numbers = switch,
}) do
  cjson[name] = function(...)
    limit_arguments(name, 1, select("#", ...))
    return (configure(name, name, check, (...)))
  end
end

function cjson.encode_sparse_array(...)
  local name, convert, ratio, safe = "encode_sparse_array", ...
  limit_arguments(name, 3, select("#", ...))
  return configure(name, "sparse_convert", switch, convert),
    configure(name, "sparse_ratio", integer(0, INT_MAX), ratio),
    configure(name, "sparse_safe", integer(0, INT_MAX), safe)
end

return cjson, function() settings = DEFAULTS end
