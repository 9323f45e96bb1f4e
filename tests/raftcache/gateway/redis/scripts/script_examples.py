"""Scripts whose replies and effects must be those of Redis. They get the keys a, b and c.

Each line is a script. An indented line continues the one before it.
"""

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

BIT = r"""
local h = 2166136261 for c in ('hello world'):gmatch('.') do h = bit.tobit(bit.bxor(h, c:byte()) *
    16777619) end return h
local x = 123456789 for n = 1, 5 do x = bit.band(x * 1103515245 + 12345, 0x7fffffff) end return x
local t = {} for e = 0, 80 do t[#t + 1] = {bit.tobit(1.9^e), bit.tobit(-1.9^e)} end return t
return {bit.tobit(1/0), bit.tobit(0/0), bit.tobit(-3 * 2^51), bit.tobit(1e308), bit.tobit(-1.5)}
return {bit.band('0xff', 15), bit.bor(' 1e2 '), bit.tohex(255, '3'), bit.tohex(1, 0),
    tostring(bit.bnot(-1))}
local t = {} for _, f in ipairs({'band', 'bor', 'bxor', 'lshift', 'rshift', 'arshift', 'rol', 'ror',
    'bswap', 'bnot'}) do for n = -33, 33, 3 do t[#t + 1] = bit[f](n * 987654321, n * 1234567) end
    end return t
return bit.band(true, 15)
return bit.lshift(1, nil)
return bit.tohex(1, nil)
"""

RANDOM = r"""
math.randomseed(10) return {math.random(1000), math.random(-5, 5), ('%.17g'):format(math.random())}
local t = {} for _, seed in ipairs({0, -1, 2^31, 2^40 + 3, -7.9, '12', 1e30}) do
    math.randomseed(seed) t[#t + 1] = math.random(1e9) end return t
math.randomseed(1) local x = 0 for n = 1, 999 do x = x + math.random(2^31 - 1) end return x
math.randomseed(1) return {math.random(2.9), math.random(0, 2^31 - 1), math.random(-2^31, 2^31 - 1),
    math.random(2^32 + 9)}
return math.random(0)
return math.random(2, 1)
return math.random(1, 2, 3)
return math.randomseed({})
"""

CONVERSIONS = r"""
return {'a', [true] = 'x'}
return {[true] = 'x'}
return {map = {[true] = 1, [1] = 2}}
return {map = {[1.25] = 1, [1.5] = 2}}
return {map = {[{1}] = {map = {a = {double = 1}}}}}
return {set = {[true] = 1, [1] = 2, [false] = 1, [0] = 1}}
return {big_number = '123\r\n123'}
return {{double = -1 / (1/0)}, {double = 0/0}, {double = -(0/0)}, {double = 1e17}, {double = '1'}}
return {{verbatim_string = {format = 'md', string = 'hi'}}, {verbatim_string = {format = 'long',
    string = ''}}}
return {verbatim_string = {string = 'hi'}}
return {err = ''}
return {err = '-MY error'}
return {err = 'MY error\r\n'}
return {{err = '\nMY\nerror\n'}, {err = 'a\0b'}, {ok = '\na\0b'}, {ok = ''}}
return redis.error_reply('')
return redis.error_reply('MY\0 error')
return redis.error_reply('\nword\n')
return redis.error_reply('MY \nerror\n')
return redis.error_reply('--MY error')
error({err = 'MY error\n'})
error('a\0b')
error(true)
error(12)
error({err = 12})
return setmetatable({}, {__index = {1, ok = 'x'}})
return setmetatable({}, {__index = {1, 2}})
return {redis.call('echo', -1 / (1/0)), redis.call('echo', 0/0), redis.call('echo', -1/0),
    redis.call('echo', 2^63), redis.call('echo', 1e15)}
local t = {} for n = 1, 7995 do t[n] = 'k' end return redis.call('exists', unpack(t))
return redis.call('get', nil)
return {redis.sha1hex(-1 / (1/0)), redis.sha1hex(true), redis.sha1hex({}), redis.sha1hex(nil),
    redis.sha1hex(0.1)}
return redis.sha1hex()
return redis.sha1hex(1, 2)
local t = {} for name in pairs(bit) do t[#t + 1] = name end table.sort(t) return t
local t = {} for name in next, math do t[#t + 1] = name end table.sort(t) return t
return {rawget(_G, 'redis') == redis, rawget(string, 'rep') == string.rep, type(rawget(_G, 'x')),
    rawget(_G, 'KEYS')}
rawset(_G, 'x', 1)
rawset({}, nil, 1)
return {(pcall(rawget, {})), (pcall(rawset, {}, 1)), (pcall(rawset, {})), (pcall(rawget, {}, nil)),
    (pcall(rawset, {}, 1, nil))}
return {(pcall(table.insert, math, 1)), (pcall(table.insert, _G, 1, 1)), #math,
    (pcall(table.insert)), (pcall(table.insert, {}, 1, 2, 3))}
return {(pcall(cjson.encode, redis)), (pcall(cjson.encode, {math})), (pcall(cjson.encode, _G))}
return table.foreach(math, function(name, value) if name == 'pi' then return value end end)
return {collectgarbage('setpause', 150.5), collectgarbage('setpause', 200),
    collectgarbage('setstepmul', '300'), collectgarbage('setstepmul', 200)}
return {(pcall(collectgarbage, 'other')), (pcall(collectgarbage, {})),
    (pcall(collectgarbage, 'stop', 'x')), type(collectgarbage('step', 10))}
return pairs(nil)
return {next({}), select('#', next({})), rawset({}, 1, 2), pairs({}) == next}
return {type(collectgarbage('count')), collectgarbage(), collectgarbage('stop'),
    collectgarbage('restart')}
return {tostring(-1 / (1/0)), tostring(0/0), tonumber('0x10'), tonumber('1e1'), ('%d'):format(2^53),
    ('%q'):format('\0'), ('%x'):format(-1), 1e15 .. ''}
return {loadstring('return 1', 'name')(), select(2, loadstring('(')), type(loadstring(12))}
"""

JSON = r"""
return {pcall(cjson.decode, 'x')}
return {pcall(function() cjson.decode('x') end)}
return tostring(cjson.null)
local t = {} for word in ('0x10 +1 01 1. -0 nan -inf Infinity 1e999 -.5 0x1p4 1E+2'):gmatch('%S+')
    do t[#t + 1] = tostring(cjson.decode(word)) end return t
local t = {} for text in ('.5 - tru [1,] [1 {1:2} {"a"} {"a":1] ] "a' ..
    ' "\\x" "\\u12" "\\ud800" "\\udc00" "\\ud800\\u0041" [] 1,'):gmatch('%S+') do t[#t + 1] =
    {pcall(function() local v = cjson.decode(text) return v end)} end return t
return {cjson.decode('"\\u0000\\u007f\\u0080\\u07ff\\u0800\\uffff\\udbff\\udfff\\b\\/\\\\\n"'),
    cjson.decode(12), cjson.decode('[1]\0x')}
return cjson.decode('')
return cjson.decode(nil)
return cjson.decode('1\0')
return cjson.encode(1, 2)
return cjson.encode(cjson.decode('{"id":1,"name":2,"a":3,"tags":[],"z":null,"a":4}'))
return #cjson.encode(cjson.decode(('['):rep(1000) .. (']'):rep(1000)))
return cjson.decode(('['):rep(1001) .. (']'):rep(1001))
local t = {} t[1] = t return cjson.encode(t)
return cjson.encode({-1 / (1/0), 1e15, 2^53, 1e-7, 0.1 + 0.2, '\0\8\31', {[0] = 1}, {[-1] = 1, 2},
    {[10] = 1}})
return cjson.encode({1, [true] = 2})
return cjson.encode(setmetatable({[2] = 1}, {__index = function() return 5 end}))
return {pcall(cjson.encode, type)}
return {pcall(function() return cjson.encode(type) end)}
"""

# Redis keeps the settings for later scripts, so each example restores them.
JSON_SETTINGS = r"""
return {cjson.encode_max_depth(), cjson.decode_max_depth(), cjson.encode_number_precision(),
    cjson.encode_keep_buffer(), cjson.encode_invalid_numbers(), cjson.decode_invalid_numbers(),
    cjson.encode_sparse_array()}
return {cjson.encode_number_precision('3.9'), cjson.encode({math.pi, 12345, {[0.12345] = 1}}),
    cjson.encode_number_precision(14)}
return {cjson.encode_max_depth(2), cjson.encode({{}}), {pcall(cjson.encode, {{{}}})},
    cjson.encode_max_depth(1000)}
return {cjson.decode_max_depth(2), cjson.decode('[[1]]'), {pcall(cjson.decode, '[[[1]]]')},
    cjson.decode_max_depth(1000)}
local t = {} for _, mode in ipairs({true, 'null', 'on', 'off'}) do t[#t + 1] =
    {cjson.encode_invalid_numbers(mode), pcall(cjson.encode, {1/0, -1/0, 0/0, -(0/0)})} end return t
local t = {cjson.decode_invalid_numbers(false)} for word in
    ('0x10 +1 01 -01 1. 0 -0.5 nan -inf Infinity 1e999 null'):gmatch('%S+') do t[#t + 1] =
    {(pcall(cjson.decode, word))} end cjson.decode_invalid_numbers(true) return t
local t = {} for _, s in ipairs({{true}, {false, 0}, {true, 1, 0}, {'off', 3, 2}, {false, 2, 10}})
    do t[#t + 1] = {{cjson.encode_sparse_array(unpack(s))}, {pcall(cjson.encode, {[3] = 1})},
    {pcall(cjson.encode, {[11] = 1})}} end return t
return {cjson.encode_keep_buffer(false), cjson.encode({1}), cjson.encode_keep_buffer('on')}
local t = {} for _, v in ipairs({0, 15, 'x', {}, true}) do t[#t + 1] =
    {(pcall(cjson.encode_number_precision, v))} end return t
return {(pcall(cjson.encode_max_depth, 1, 2)), (pcall(cjson.decode_invalid_numbers, 'null')),
    (pcall(cjson.encode_keep_buffer, 1)), (pcall(cjson.encode_sparse_array, nil, -1))}
"""

STRUCT = r"""
return {struct.pack('HH', 1, 2), struct.unpack('HH', '\1\0\2\0'), struct.size('HH')}
local t = {} for f in ('b B h H i I l L T i1 i3 I3 i7 I8 f d'):gmatch('%S+') do
    for _, v in ipairs({0, -1 / (1/0), 1, -1, 127, 128, -129, 2.9, -2.9, '0x10', 2^31, 2^53, -2^63,
    2^63, 2^64 - 2^11}) do for order in ('<>'):gmatch('.') do local s = struct.pack(order .. f, v)
    t[#t + 1] = s .. ('%.17g %d'):format(struct.unpack(order .. f, s)) end end end return t
local t = {} for _, v in ipairs({0.1, 1e-45, 1e-320, 1e39, -1e39, 1/0, 0/0, -(0/0)}) do
    local s = struct.pack('fd', v, v)
    t[#t + 1] = s .. ('%.17g %.17g'):format(struct.unpack('fd', s)) end return t
local t = {} for f in ('!bd !2bd !4bhbl b!8xi !bi3bi3 !bc3h !16bd >!bxxH'):gmatch('%S+') do
    local s = struct.pack(f, 1, 2222, 3, 4) t[#t + 1] = {s, struct.size(f), struct.unpack(f, s)} end
    return t
return {struct.pack('s c2 c0 c s', 'a\0b', 'xyz', 'all', 12, 0.1), struct.pack(''), struct.size('')}
return {struct.unpack('Bc0sx c2', '\3abcde\0-fgh')}
return {struct.unpack('c1c0', '2abc')}
return {{struct.unpack('b', 'abc', 3)}, {struct.unpack('!h', 'abcd', '2')}, {struct.unpack('', '')},
    {struct.unpack('b', 12, nil)}, struct.pack('b\0b', 1)}
local t = {} for _, a in ipairs({{}, {'b'}, {'b', 'x'}, {'b', {}}, {'s', true}, {'c3', 'ab'}, {'z'},
    {'!3'}, {'!0'}, {'i33', 1}, {'b2', 1}}) do t[#t + 1] = {(pcall(struct.pack, unpack(a)))} end
    return t
local t = {} for _, a in ipairs({{'b'}, {'h', 'a'}, {'s', 'a'}, {'c0', 'a'}, {'bc0', '\2a'},
    {'bc0', '\255a'}, {'b', 'a', 0}, {'b', 'a', 2}, {'x', ''}, {'s', 'a\0', 4}, {'b', 'a', {}}}) do
    t[#t + 1] = {(pcall(struct.unpack, unpack(a)))} end return t
return {(pcall(struct.size, 's')), (pcall(struct.size, 'c0')), (pcall(struct.size))}
"""

MESSAGEPACK = r"""
return {pcall(cmsgpack.unpack, '\193')}
return cmsgpack.pack({1, [true] = 2}, {[true] = 1}, {[2] = 1, [1] = 2}, 0/0, -1 / (1/0), 2^63,
    -2^63, 2^53, cjson.null)
local t = cmsgpack.unpack('\130\1\1\195\2') return {t[1], t[true]}
return {tostring(cmsgpack.unpack('\207' .. ('\255'):rep(8))),
    tostring(cmsgpack.unpack('\202\128\0\0\0'))}
local key, value = next(cmsgpack.unpack('\129\145\7\2')) return {key, value}
return cmsgpack.pack(cmsgpack.unpack(cmsgpack.pack({a = 1, b = 2, c = {1, 2}, [1] = 4, [7] = 0})))
local t = {} for _, n in ipairs({-33, -129, -40000, -2^31 - 1, -2^63, 255, 65535, 2^32 - 1, 2^53,
    1.5, -0.1, 1/0, -1/0, 5e-324, 2^-149, 1e308}) do
    t[#t + 1] = ('%.17g'):format(cmsgpack.unpack(cmsgpack.pack(n))) end return t
return #cmsgpack.unpack('\148\1\192\3\192')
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
    *(
        line
        for text in (
            VALUES,
            ERRORS,
            COMMANDS,
            LIBRARIES,
            BIT,
            RANDOM,
            CONVERSIONS,
            JSON,
            JSON_SETTINGS,
            STRUCT,
            MESSAGEPACK,
        )
        for line in text.strip().replace("\n    ", " ").splitlines()
    ),
    *SEVERAL_LINES,
]
