-- What a script can use, and the function that runs one.
--
-- `host` calls a function of Python by its name. It is the only Python object here, and no script
-- gets it. Every table that a script can reach is made for that one run, so nothing is left for the
-- next script.
local host, host_functions, settings = ...
local error, getinfo, loadstring, pcall, select = error, debug.getinfo, loadstring, pcall, select
local pairs, rawget, setfenv, setmetatable = pairs, rawget, setfenv, setmetatable
local concat, randomseed, tostring, type = table.concat, math.randomseed, tostring, type
local collectgarbage, exit, unpack, xpcall = collectgarbage, os.exit, unpack, xpcall

local SOURCE = "@user_script"
local null = newproxy()
local environment, protocol, last_line -- of the current script

-- After a tail call such as `return redis.call(...)`, the stack no longer has the line of the
-- script. Then it is the line at which a function of Redis was last looked up.
local function current_line()
  for level = 2, 20 do
    local frame = getinfo(level, "Sl")
    if frame and frame.source == SOURCE then return frame.currentline end
  end
  return last_line
end

-- lupa raises its own failures as Python objects. `pcall` keeps them from the script and from its
-- error handlers, and the process ends.
local function ask(name, ...)
  local succeeded, outcome = pcall(host, name, select("#", ...), {...})
  if not succeeded then exit(settings.exit_failed_call) end
  if outcome.failure then error("user_script:" .. current_line() .. ": " .. outcome.failure, 0) end
  return unpack(outcome, 1, outcome.count)
end

local libraries = {
  bit = {}, cjson = {null = null}, cmsgpack = {},
  redis = {
    LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
    REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
    REDIS_VERSION = "7.0.15", REDIS_VERSION_NUM = 0x07000f,
  },
}
for _, name in pairs(host_functions) do
  local library, field = name:match("(%w+)%.(%w+)")
  libraries[library][field] = function(...) return ask(name, ...) end
end
string.dump = nil
getmetatable("").__metatable = false
getmetatable(host).__metatable = false -- All Python objects share it.

local redis = libraries.redis

local function failure(text) return {err = "ERR " .. text} end

local function is_failure(value) return type(value) == "table" and rawget(value, "err") end

function redis.pcall(...)
  return (ask("call", protocol, ...))
end

function redis.call(...)
  local reply = ask("call", protocol, ...)
  if is_failure(reply) then error(reply) end
  return reply
end

function redis.status_reply(...)
  if select("#", ...) ~= 1 or type((...)) ~= "string" then
    return failure("wrong number or type of arguments")
  end
  return {ok = (...)}
end

function redis.error_reply(...)
  local reply = redis.status_reply(...)
  if reply.err then return reply end
  local text = reply.ok:gsub("^%-", ""):gsub("[\r\n]+$", "")
  return text:find(" ") and {err = text} or failure(text)
end

function redis.setresp(...)
  if select("#", ...) ~= 1 then error(failure("redis.setresp() requires one argument.")) end
  if (...) ~= 2 and (...) ~= 3 then error(failure("RESP version must be 2 or 3.")) end
  protocol = ...
end

function redis.log(level, ...)
  if select("#", ...) == 0 then error(failure("redis.log() requires two arguments or more.")) end
  if type(level) ~= "number" then error(failure("First argument must be a number (log level).")) end
  if level < 0 or level > 3 then error(failure("Invalid debug level.")) end
  local words = {}
  for _, word in pairs({...}) do
    if type(word) == "string" or type(word) == "number" then words[#words + 1] = word end
  end
  if level >= redis.LOG_NOTICE then ask("log", concat(words, " ")) end
end

function redis.replicate_commands() return true end

function redis.set_repl(targets)
  if targets ~= redis.REPL_ALL then error(failure("All writes are replicated: use REPL_ALL.")) end
end

local function compile(text, name)
  -- Lua does not check compiled code, which can therefore reach all memory of the process.
  if type(text) ~= "string" or text:byte() == 27 then return nil, "only source text is loaded" end
  local compiled, message = loadstring(text, name)
  return compiled and setfenv(compiled, environment), message
end

local function with_error_as_text(succeeded, ...)
  if not succeeded and type(is_failure((...))) == "string" then return false, (...).err end
  return succeeded, ...
end

local globals = {
  loadstring = compile,
  pcall = function(...) return with_error_as_text(pcall(...)) end,
  collectgarbage = function(option)
    return collectgarbage(option == "count" and option or option == "step" and option or "collect")
  end,
}
for name in ([[_VERSION assert error gcinfo getmetatable ipairs next pairs rawequal rawget rawset
  select setmetatable tonumber tostring type unpack xpcall]]):gmatch("%S+") do
  globals[name] = _G[name]
end
setmetatable(globals, {__index = function(_, name)
  error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
end})

local function refuse_change() error("Attempt to modify a readonly table", 2) end

local function read_only(index)
  return setmetatable({}, {__index = index, __newindex = refuse_change, __metatable = false})
end

local indexes = {coroutine = coroutine, math = math, string = string, table = table}
for name, library in pairs(libraries) do
  indexes[name] = function(_, field)
    last_line = getinfo(2, "l").currentline
    return library[field]
  end
end

local function new_environment(keys, arguments)
  local names = setmetatable({KEYS = keys, ARGV = arguments}, {__index = globals})
  for name, index in pairs(indexes) do names[name] = read_only(index) end
  names._G = read_only(names)
  return names._G
end

local function with_line(problem)
  local text = type(problem) == "table" and (rawget(problem, "err") or "ERR unknown error")
  if type(text) ~= "string" then text = "ERR " .. tostring(problem) end
  return {text, current_line()}
end

-- Returns "invalid" and a message, "failed" and a message with a line, or "returned" and a value.
local function run(source, keys, arguments, seed)
  environment, protocol, last_line = new_environment(keys, arguments), 2, 1
  local script, message = compile(source, SOURCE)
  if not script then return "invalid", message end
  if not keys then return "returned", nil, protocol end
  randomseed(seed)
  local succeeded, value = xpcall(script, with_line)
  return succeeded and "returned" or "failed", value, protocol
end

-- No script can reach these. They are removed in case of a mistake above.
local real_globals = _G
for name in pairs(real_globals) do real_globals[name] = nil end

return run, null, collectgarbage
