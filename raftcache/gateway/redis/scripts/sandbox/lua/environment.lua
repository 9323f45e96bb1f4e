-- The globals and libraries that a script can use, and the function that runs a script.
--
-- `host` calls a Python function by its name, and `execute` runs a Redis command. They are the only
-- Python objects here, and no script can access them. Every table that a script can reach is
-- created for a single run, so a script leaves no state for the next script.
local host, execute, host_functions, settings, modules = ...
local error, getinfo, loadstring, pcall, select = error, debug.getinfo, loadstring, pcall, select
local pairs, rawget, setfenv, setmetatable = pairs, rawget, setfenv, setmetatable
local concat, max, min, tostring, type = table.concat, math.max, math.min, tostring, type
local getmetatable, newproxy, next, rawset = getmetatable, newproxy, next, rawset
local collectgarbage, exit, unpack, xpcall = collectgarbage, os.exit, unpack, xpcall
local format, modf, sethook, tonumber = string.format, math.modf, debug.sethook, tonumber

local SOURCE = "@user_script"
local environment, names, contents, tuning, protocol, last_line -- The state of the current script.
local proxies = {} -- The metatable of each library's read-only table. No script can reach it.

-- After a tail call such as `return redis.call(...)`, the stack no longer has the line of the
-- script. In that case, return the line at which the script last looked up a library function.
local function current_line()
  for level = 2, 20 do
    local frame = getinfo(level, "Sl")
    if frame and frame.source == SOURCE then return frame.currentline end
  end
  return last_line
end

-- Raises an error from a library function. As in Redis, the error has no line number if the caller
-- is a C function, such as `pcall`. A tail call hides the caller, so libraries must not tail-call a
-- function that can fail.
local function fail(text)
  local level, own = 2, getinfo(1, "S").source
  while (getinfo(level, "S") or {}).source == own do level = level + 1 end
  if (getinfo(level, "S") or {}).what == "C" then error(text, 0) end
  error("user_script:" .. current_line() .. ": " .. text, 0)
end

local function bad_argument(name, position, expected, value)
  local text = "bad argument #%d to '%s' (%s expected, got %s)"
  fail(text:format(position, name, expected, type(value)))
end

-- lupa raises its own failures as Python objects. `pcall` hides them from the script and from its
-- error handlers, and the process ends.
local function call_host(name, number, arguments)
  local succeeded, outcome = pcall(host, name, number, arguments)
  if not succeeded then exit(settings.exit_failed_call) end
  if outcome.failure then fail(outcome.failure) end
  return outcome
end

local function ask(name, ...) return (call_host(name, select("#", ...), {...})) end

-- A read-only table is an empty proxy for other tables. Returns a copy of the contents of such a
-- proxy, and any other table unchanged.
local function readable(name, value)
  if type(value) ~= "table" then bad_argument(name, 1, "table", value) end
  if not contents[value] then return value end
  local copy = {}
  if value == environment then
    for library in pairs(proxies) do copy[library] = value[library] end
  end
  for _, source in pairs(contents[value]) do
    for key, item in pairs(source) do copy[key] = item end
  end
  return copy
end

local cjson, reset_cjson = modules.cjson(bad_argument, fail, readable)
local libraries = {
  bit = modules.bit(bad_argument), cjson = cjson, struct = {},
  cmsgpack = {unpack = modules.unpack(fail)},
  redis = {
    LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
    REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
    REDIS_VERSION = "7.0.15", REDIS_VERSION_NUM = 0x07000f,
  },
}
for _, name in pairs(host_functions) do
  local library, field = name:match("(%w+)%.(%w+)")
  libraries[library][field] = function(...)
    local results = ask(name, ...)
    return unpack(results, 1, results.count)
  end
end

-- Python would see a read-only table as empty.
local function refuse_read_only(value, seen)
  if contents[value] then fail("a library or _G can't be packed") end
  seen[value] = true
  for key, item in next, value do
    if type(key) == "table" and not seen[key] then refuse_read_only(key, seen) end
    if type(item) == "table" and not seen[item] then refuse_read_only(item, seen) end
  end
end
function libraries.cmsgpack.pack(...)
  refuse_read_only({...}, {})
  return ask("cmsgpack.pack", ...)[1]
end

local random, randomseed = modules.random(bad_argument, fail)
math.random, math.randomseed, string.dump = random, randomseed, nil
getmetatable("").__metatable = false
getmetatable(host).__metatable = false -- All Python objects share it.

local redis = libraries.redis

local function failure(text) return {err = "ERR " .. text} end

local function is_failure(value) return type(value) == "table" and rawget(value, "err") end

-- Numbers are formatted here, because Python would not see the sign of 0 and of NaN.
local function digits_of(number) return format("%.17g", number) end

-- The functions of `struct` get each argument as a text and as a number.
for name in pairs(libraries.struct) do
  libraries.struct[name] = function(...)
    local arguments, count = {...}, select("#", ...)
    for n, value in next, arguments do
      local number = tonumber(value)
      local text = (number or type(value) == "string") and tostring(value)
      arguments[n] = {text = text or nil, number = number and digits_of(number)}
    end
    local results = ask("struct." .. name, unpack(arguments, 1, count))
    return unpack(results, 1, results.count)
  end
end

-- This debug hook fails every further instruction, so a script stops even if it catches errors.
local own_source = getinfo(1, "S").source
local function interrupt()
  if getinfo(2, "S").source ~= own_source then error("the run was interrupted", 0) end
end

local function command(...)
  local arguments, count, size = {...}, select("#", ...), 0
  if count == 0 then
    return failure("Please specify at least one argument for this redis lib call")
  end
  for n = 1, count do
    local argument = arguments[n]
    local kind = type(argument)
    if kind == "number" then
      argument = digits_of(argument)
      arguments[n] = argument
    elseif kind ~= "string" then
      return failure("Lua redis lib command arguments must be strings or integers")
    end
    size = size + #argument
  end
  local succeeded, reply
  if size > settings.argument_bytes then -- This stops the script.
    succeeded, reply = pcall(execute, protocol)
  elseif count <= 32 then -- More arguments go in a table, which is slower but saves stack space.
    succeeded, reply = pcall(execute, protocol, unpack(arguments))
  else
    succeeded, reply = pcall(execute, protocol, arguments)
  end
  if not succeeded then exit(settings.exit_failed_call) end
  if reply == true then return {ok = "OK"} end
  if reply == settings.interrupted then
    sethook(interrupt, "", 1)
    error("the run was interrupted", 0)
  end
  return reply
end
redis.pcall = command

function redis.call(...)
  local reply = command(...)
  if type(reply) == "table" and reply.err then error(reply) end
  return reply
end

function redis.sha1hex(...)
  if select("#", ...) ~= 1 then error(failure("wrong number of arguments")) end
  local kind = type(...)
  return ask("sha1hex", (kind == "string" or kind == "number") and tostring(...) or "")[1]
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
  local text = reply.ok:match("^%-?(%Z*)")
  local code, message = text:match("^(.-) (.*)")
  message = (message or text):gsub("^[\r\n]+", ""):gsub("[\r\n]+$", "")
  return {err = (code or "ERR") .. " " .. message}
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

local function require_arguments(name, count, given)
  if given < count then
    fail("bad argument #" .. given + 1 .. " to '" .. name .. "' (value expected)")
  end
end

local globals = {
  next = function(value, key) return next(readable("next", value), key) end,
  pairs = function(value) return pairs(readable("pairs", value)) end,
  rawget = function(...)
    local value, key = readable("rawget", (...)), select(2, ...)
    require_arguments("rawget", 2, select("#", ...))
    return rawget(value, key)
  end,
  rawset = function(...)
    local value, key, item = ...
    if readable("rawset", value) ~= value then error("Attempt to modify a readonly table", 0) end
    require_arguments("rawset", 3, select("#", ...))
    if key == nil or key ~= key then error("table index is " .. (key and "NaN" or "nil"), 0) end
    return rawset(value, key, item)
  end,
  loadstring = compile,
  pcall = function(...) return with_error_as_text(pcall(...)) end,
  collectgarbage = function(option, value)
    if not tuning[option or false] then return collectgarbage(option, value) end
    collectgarbage("count", value) -- Called only to validate `value`.
    local previous = tuning[option]
    if option:match("^set") then tuning[option] = modf(value or 0) end
    return previous
  end,
}
for name in ([[_VERSION assert error gcinfo getmetatable ipairs rawequal
  select setmetatable tonumber tostring type unpack xpcall]]):gmatch("%S+") do
  globals[name] = _G[name]
end

local function refuse_change() error("Attempt to modify a readonly table", 2) end

local function proxy_of(index, ...)
  return {__index = index, __newindex = refuse_change, __metatable = false, contents = {...}}
end

local function read_only(proxy)
  local value = setmetatable({}, proxy)
  contents[value] = proxy.contents
  return value
end

-- A run gets the table of a library when it first uses that library.
setmetatable(globals, {__index = function(_, name)
  if not proxies[name] then
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end
  names[name] = read_only(proxies[name])
  return names[name]
end})

-- These functions of Lua ignore metatables, so they would change or see an empty table.
local foreach, insert = table.foreach, table.insert
function table.foreach(value, visit) return foreach(readable("foreach", value), visit) end
function table.insert(...)
  if contents[(...) or false] then error("Attempt to modify a readonly table", 0) end
  return insert(...)
end

for name in ("coroutine math string table"):gmatch("%S+") do
  proxies[name] = proxy_of(_G[name], _G[name])
end
for name, library in pairs(libraries) do
  proxies[name] = proxy_of(function(_, field)
    last_line = getinfo(2, "l").currentline
    return library[field]
  end, library)
end

local inheriting_globals = {__index = globals}

local function new_environment(keys, arguments)
  contents = {}
  reset_cjson()
  -- These options of `collectgarbage` return the same values as in Redis, but have no effect,
  -- because the memory limit relies on the collector.
  tuning = {stop = 0, restart = 0, setpause = 200, setstepmul = 200}
  names = setmetatable({KEYS = keys, ARGV = arguments, _G = false}, inheriting_globals)
  names._G = read_only(proxy_of(names, names, globals))
  return names._G
end

-- The text must be a string, because Python would pass its objects to the metamethods of a table.
local function with_line(problem)
  if type(problem) ~= "table" then return {"ERR " .. tostring(problem), current_line()} end
  local text = rawget(problem, "err")
  if type(text) ~= "string" and type(text) ~= "number" then text = "ERR unknown error" end
  return {tostring(text), current_line()}
end

-- Lua 5.1 does not collect garbage when an allocation fails. So the limit for allocations is higher
-- than the script's memory limit. A finalizer checks the script's limit after each collection.
-- One finalizer serves all runs until the next collection.
local is_watching = false
local function watch_memory()
  local watcher = newproxy(true) -- The variable keeps it alive until it has its finalizer.
  getmetatable(watcher).__gc = function()
    is_watching = false
    if not environment then return end
    local limit, held, before = settings.memory_bytes / 1024, collectgarbage("count"), 1 / 0
    while held > limit do -- Each collection halves Lua's buffer for strings.
      if held >= before then exit(settings.exit_no_memory) end
      collectgarbage()
      held, before = collectgarbage("count"), held
    end
    collectgarbage("setpause", 100 + 100 * max(limit / 16, min(held, limit - held)) / held)
    watch_memory()
  end
  is_watching = true
end
collectgarbage("setstepmul", 0) -- Collections are not incremental, so they leave no garbage.

-- A compiled script can be reused: it has no upvalues, so its only state is its environment.
local kept, kept_bytes, running = {}, 0, nil
local function compile_script(source)
  if kept[source] then return setfenv(kept[source], environment) end
  local script, message = compile(source, SOURCE)
  local size = #source + 256
  if script and size <= settings.compiled_bytes then
    if kept_bytes + size > settings.compiled_bytes then kept, kept_bytes = {}, 0 end
    kept[source], kept_bytes = script, kept_bytes + size
  end
  return script, message
end

-- Returns "invalid" and a message, "failed" and a message with a line, or "returned" and a value.
local function run(source, keys, arguments, seed)
  environment, protocol, last_line = new_environment(keys, arguments), 2, 1
  if not is_watching then watch_memory() end
  local script, message = compile_script(source)
  if not script then return "invalid", message end
  running = script
  if not keys then return "returned", nil, protocol end
  randomseed(seed)
  local succeeded, value = xpcall(script, with_line)
  sethook()
  return succeeded and "returned" or "failed", value, protocol
end

local function forget(...)
  if running then setfenv(running, {}) end
  environment, names, contents, running = nil, nil, nil, nil
  collectgarbage("setpause", 200)
  return ...
end

local function double_of(reply) return digits_of(rawget(reply, "double")) end

-- No script can reach the real globals. Remove them anyway, in case the sandbox has a bug.
local real_globals = _G
for name in pairs(real_globals) do real_globals[name] = nil end

return function(...) return forget(run(...)) end, double_of, collectgarbage
