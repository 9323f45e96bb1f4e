"""Scripts whose replies and effects must be those of Redis. They get the keys a, b and c."""

VALUES = r"""
return
return 3.99
return {-3.99, 2^53, -2^63, 2^63, 1/0, 0/0}
return {true, false, 'x\0\255', '', {}, {{1}}}
return {1, 2, nil, 4, x = 5}
return 1, 2
return {function() end, coroutine.create(function() end), cjson.null, 1}
return {KEYS, ARGV, #KEYS, type(ARGV[1])}
return {ok = 'FINE'}
return {ok = 'two\r\nlines'}
return {err = 'MY own error'}
return {1, {err = 'ERR inner'}, {ok = 'OK'}}
return {err = 1, ok = 2}
return {double = 3.5}
return {{double = 0}, {double = 1/0}, {double = 0.1}}
return {map = {a = {1, 2}}}
return {set = {a = true}}
return {verbatim_string = {format = 'txt', string = 'hi'}}
return setmetatable({}, {__index = function() return 1 end, __len = error})[1]
redis.setresp(3) return {true, false}
redis.setresp(3) return {type(redis.call('get', 'none')), #redis.call('mget', 'none')}
return {type(redis.call('get', 'none')), redis.call('mget', 'none', 'none')}
return redis.status_reply('DONE')
return redis.status_reply()
return redis.error_reply('MY own error')
return redis.error_reply('-MY own error')
return redis.error_reply('word')
return redis.error_reply(1)
return {redis.sha1hex(''), redis.sha1hex('text'), redis.sha1hex(12)}
return {redis.replicate_commands(), redis.LOG_WARNING, redis.log(redis.LOG_DEBUG, 'a', 1)}
return {_VERSION, tostring(1e15), tostring(0.1), ('%5.2f'):format(1), math.floor(2.5), 7 % -2}
return {string.find('abc', 'b'), table.concat({1, 2}, '-'), select('#', unpack(ARGV))}
return {loadstring('return KEYS[1]')(), type(_G.redis), type(redis.call)}
return coroutine.wrap(function() coroutine.yield(redis.call('incr', KEYS[1])) end)()
local now = redis.call('time') return {#now, type(now[1]), now[1] + 0 > 1e9, now[2] + 0 < 1e6}
return {redis.call('ping'), redis.call('ping', 'x'), redis.call('echo', 1.5)}
"""

ERRORS = r"""
return (
return unknown
new = 1
function named() end
redis.call = nil
string.rep = nil
error('mine')
error('mine', 0)
error({err = 'MY own error'})
error(redis.error_reply('MY own error'))
error()
local t = nil; return t.x
return 1 + {}
assert(false, 'no')
return redis.call()
return redis.call('get', {})
return redis.call('get', true)
return redis.call('get')
return redis.call('nothing')
return redis.call('multi')
return redis.call('eval', 'return 1', 0)
return redis.call('set', 'a', 1, 'wrong')
return redis.pcall('nothing')
return redis.pcall()
return redis.pcall('incrby', 'a', 'x').err
return {pcall(redis.call, 'incrby', 'a', 'x')}
return {pcall(error, {code = 1})}
return {xpcall(function() redis.call('nothing') end, function(e) return e.err end)}
redis.setresp(4)
redis.setresp()
redis.log(redis.LOG_DEBUG)
redis.log(9, 'a')
return cjson.encode(function() end)
return cjson.encode({[20] = 1})
return cjson.encode(1/0)
return cmsgpack.unpack('\147\1')
return (pcall(cjson.decode, '{"a":'))
return (pcall(bit.band, {}))
"""

COMMANDS = r"""
return {redis.call('set', KEYS[1], 'x'), redis.call('get', KEYS[1]), redis.call('del', KEYS[1])}
return redis.call('mset', 'a', 0.1, 'b', 2^53, 'c', 1e100)
redis.call('set', 'a', 'x') redis.call('incr', 'a') redis.call('set', 'b', 'never')
redis.call('set', 'a', 'x') error('halfway')
redis.call('set', 'a', 'x') redis.pcall('incr', 'a') return redis.call('append', 'a', 'y')
return {redis.call('set', 'a', 1, 'nx'), redis.call('set', 'a', 2, 'nx'), redis.call('get', 'a')}
return {redis.call('set', 'a', 1, 'xx', 'get'), redis.call('set', 'b', 1, 'xx', 'keepttl')}
return {redis.call('msetnx', 'a', 1, 'b', 2), redis.call('getset', 'c', 3)}
return {redis.call('getdel', 'a'), redis.call('getex', 'b', 'persist'), redis.call('ttl', 'b')}
return {redis.call('incrbyfloat', 'a', '0.1'), redis.call('setrange', 'b', 3, 'x')}
return {redis.call('pexpireat', 'a', 9e12), redis.call('pexpiretime', 'a')}
return {redis.call('expiretime', 'b'), redis.call('expire', 'b', 100, 'gt')}
return {redis.call('persist', 'b'), redis.call('expire', 'a', -1), redis.call('exists', 'a', 'b')}
redis.call('set', 'c', 1, 'px', 1e8) return math.ceil(redis.call('pttl', 'c') / 1e6)
return {redis.pcall('rename', 'b', 'c'), redis.call('copy', 'c', 'a', 'replace')}
return {redis.call('type', 'a'), redis.call('strlen', 'b'), redis.call('getrange', 'b', 0, 0)}
redis.call('select', 1) return redis.call('incr', 'a')
redis.call('move', 'a', 1) redis.call('select', 1) return redis.call('getdel', 'a')
redis.call('del', 'a') redis.call('set', 'c', 1) return redis.call('dbsize')
redis.call('del', 'a', 'b') redis.call('set', 'c', 1) return redis.call('keys', '*')
for _, key in ipairs(redis.call('keys', '[ab]')) do redis.call('del', key) end
redis.call('del', 'b') return redis.call('scan', 0, 'match', '[ab]', 'count', 100)
"""

LIBRARIES = r"""
return cjson.encode({1, 2.5, 1e20, 'a/"\n\1\127\195\164\255', true, cjson.null, {}, {a = {}}})
return {cjson.encode({[1] = 1, [3] = 3}), cjson.encode({[0.5] = 1}), cjson.encode(nil)}
return cjson.encode(cjson.decode(' {"a": [1, -2.5e3, null, false, "\\u00e4\\ud83d\\ude00"]} '))
local t = cjson.decode('{"n": 5, "z": null}') return {t.n + 1, t.z == cjson.null, type(t.z)}
return {cjson.decode('12345678901234567890') > 1e19, cjson.decode('"\255"'), cjson.decode('1')}
return cmsgpack.pack(0, 127, 128, 256, 65536, 2^32, -1, -32, -33, -129, -32769, -2^31 - 1)
return cmsgpack.pack(0.5, 0.1, 1e300, 1/0, true, false, nil, {}, {1, {2}}, {a = 1}, {[2] = 1})
return cmsgpack.pack('', ('x'):rep(31), ('x'):rep(32), ('x'):rep(256), {('x'):rep(16):byte(1, 16)})
local t = {} t[1] = t return cmsgpack.pack(t)
return {cmsgpack.unpack(cmsgpack.pack(1, -200, 2^40, '\255', ('x'):rep(300), {1, {2}}, true))}
return tostring(cmsgpack.unpack(cmsgpack.pack({rate = 0.1})).rate)
local t = {} for n = 1, 20 do t['k' .. n] = n end return cmsgpack.unpack(cmsgpack.pack(t)).k17
return {bit.tobit(2^32 + 5), bit.tobit(2^31), bit.bnot(0), bit.band(7, 13, -1), bit.bor(1, '2')}
return {bit.bxor(5, 1), bit.lshift(1, 31), bit.lshift(1, 33), bit.rshift(-1, 28), bit.tobit(2.5)}
return {bit.arshift(-256, 4), bit.rol(0x12345678, 12), bit.ror(1, 1), bit.ror(5, 0), bit.bswap(1)}
return {bit.tohex(255), bit.tohex(-1, -4), bit.tohex(0x1234, 2), bit.tohex(1, 20)}
"""

SEVERAL_LINES = [
    "local a = 1\n\nredis.call('nothing')\nreturn a",
    "if true then\n  return redis.call('nothing')\nend\nreturn 1",
    "local function inner()\n  error('deep')\nend\ninner()",
    "#!lua\nreturn redis.call('incr', 'a')",
    "#!lua flags=no-writes,allow-stale\nreturn redis.call('incr', 'a')",
    "#!lua flags=wrong\nreturn 1",
    "#!lua wrong\nreturn 1",
    "#!python\nreturn 1",
    "#!lua",
    "",
]

EXAMPLES = [
    *(line for text in (VALUES, ERRORS, COMMANDS, LIBRARIES) for line in text.strip().splitlines()),
    *SEVERAL_LINES,
]
