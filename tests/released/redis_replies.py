"""Commands for the Redis gateway. redis.json of a release has its replies in RESP2 and RESP3.

A reply must stay exactly the same. After ``~`` it has times, ports or lists that may grow, and
must only keep its type and its words.
"""

import re
import shlex

CONVERSATION = """
FLUSHALL; SCRIPT FLUSH; PING; PING text; PING a b; ECHO ''; ~TIME; ROLE; WAIT 0 0; WAIT 0 -1
~HELLO; HELLO 4; HELLO 3 AUTH other secret; AUTH secret; AUTH default secret; ~INFO; INFO cluster
CLIENT GETNAME; CLIENT SETNAME web; CLIENT GETNAME; CLIENT SETNAME 'a b'; CLIENT SETINFO lib-ver 1
~CLIENT ID; ~CLIENT INFO; ~CLIENT LIST; CONFIG GET databases; CONFIG GET nothing; ~CONFIG GET *
~COMMAND COUNT; ~COMMAND LIST; COMMAND INFO mset nothing; COMMAND DOCS get; COMMAND GETKEYS MSET a 1
~SENTINEL get-master-addr-by-name any; ~SENTINEL master any; ~SENTINEL masters
SENTINEL replicas any; SENTINEL slaves any; SENTINEL sentinels any
CLUSTER INFO; READONLY; READWRITE; NOTHING a; GET; RANDOMKEY
GET a; SET a one; GET a; RANDOMKEY; SET a two NX; SET a two XX GET; SET b 1 XX; SET a 1 NX XX
SET '' ''; GET ''; GETDEL ''; GETDEL ''; GETSET a three; SETNX a 1; SETNX b 1; TYPE a; TYPE none
MSET c 1 d 2; MSET c 1 d; MSETNX d 1 e 1; MSETNX e 1 f 1; MGET a none c; STRLEN a; STRLEN none
APPEND a !; SETRANGE a 1 H; SETRANGE a -1 x; SETRANGE a 2000000 x; GETRANGE a 1 -2; SUBSTR a 9 9
INCR n; INCRBY n 9; DECR n; DECRBY n 20; INCR a; INCRBY n x; DECRBY n 9223372036854775807
INCRBYFLOAT n 0.1; INCRBYFLOAT a 1; INCRBYFLOAT n inf
EXISTS a a none; TOUCH a none; DEL e none; UNLINK f; RENAME d e; RENAME none e; RENAMENX e a
COPY a e; COPY a e REPLACE; COPY a a; COPY a a DB 1; MOVE c 1; MOVE a 1; MOVE a 16
~MEMORY USAGE a; MEMORY USAGE none; MEMORY DOCTOR; SLOWLOG GET 0; CONFIG GET maxmemory*
DBSIZE; KEYS *; KEYS [ab]; SCAN 0; SCAN 0 MATCH a TYPE string; ~SCAN 0 COUNT 1; SCAN x; SCAN 7
TTL a; PTTL none; SETEX t 9000 v; ~TTL t; PSETEX t 9000000 v; ~PTTL t; SETEX t 0 v; SET t v EX 0
SET t v PXAT 33177117420123; SET t w KEEPTTL; PEXPIRETIME t; EXPIRETIME t; EXPIRE t 9000 GT
EXPIREAT t 33177117421 XX; PEXPIREAT t 33177117420000 NX; PEXPIRE t 9000000 LT; EXPIRE t 1 NX XX
PERSIST t; PERSIST t; GETEX t EX 9000; GETEX t PERSIST; GETEX t EX 0; EXPIRE t 0; EXPIRE t 1
SELECT 1; KEYS *; FLUSHDB; DBSIZE; FLUSHDB now; SELECT 16; SELECT 0
EXEC; DISCARD; MULTI; MULTI; WATCH a; INCR a; GET none; PING; EXEC; MULTI; GET; EXEC; MULTI; DISCARD
WATCH b; INCR b; MULTI; GET b; EXEC; WATCH b; INCR b; UNWATCH; MULTI; GET b; EXEC
EVAL "return {KEYS, ARGV, 3.9, true, false, {double = 0.5}, {map = {a = 1}}}" 1 a b
EVAL "return redis.call('incr', KEYS[1])" 1 b; EVAL "return redis.call('incr', 'a')" 0
EVAL "return (" 0; EVAL "return 1" 2 a; EVAL_RO "return redis.call('del', 'a')" 0
SCRIPT LOAD "return 1"; SCRIPT EXISTS DIGEST none; EVALSHA DIGEST 0; EVALSHA_RO DIGEST 0
MULTI; EVALSHA DIGEST 0; GET b; EXEC; SCRIPT KILL; SCRIPT FLUSH; EVALSHA DIGEST 0
LPUSH l a b; RPUSH l c d; LPUSHX l e; RPUSHX none e; LLEN l; LINDEX l 1; LRANGE l 0 -1; LPOS l c
LSET l 0 f; LINSERT l AFTER f g; LREM l 0 a; LMOVE l m LEFT RIGHT; RPOPLPUSH l m; LTRIM l 0 2
LPOP l; RPOP l 1; LMPOP 2 none m LEFT COUNT 5; LPOP none 1; TYPE l; GET l; LPUSH a 1
HSET h a 1 b 2; HMSET h c 3; HSETNX h a 4; HGET h a; HMGET h a none; HEXISTS h a; HSTRLEN h a
HINCRBY h a 2; HINCRBYFLOAT h b 0.5; HGETALL h; HKEYS h; HVALS h; HLEN h; HSCAN h 0; HDEL h a b
HRANDFIELD h; HRANDFIELD h -2 WITHVALUES
SADD s a b c; SREM s a; SMOVE s t b; SCARD s; SISMEMBER s c; SMISMEMBER s a c; SMEMBERS s
SSCAN s 0; SRANDMEMBER t -2; SPOP t
ZADD z 1 a 2 b 3 c 4 d 5 e 6 f 7 g; ZADD z GT CH 8 g; ZINCRBY z 0.1 g; ZCARD z; ZSCORE z g
ZMSCORE z a none; ZRANK z b; ZREVRANK z b; ZCOUNT z (1 inf; ZLEXCOUNT z - [c; ZSCAN z 0
ZRANGE z 0 1 WITHSCORES; ZREVRANGE z 0 1; ZRANGEBYSCORE z 2 3; ZREVRANGEBYSCORE z 3 2
ZRANGEBYLEX z [a (c; ZREVRANGEBYLEX z + [f; ZREM z a; ZREMRANGEBYRANK z 0 0; ZREMRANGEBYSCORE z 3 3
ZREMRANGEBYLEX z [d [d; ZPOPMIN z; ZPOPMAX z 1; ZRANDMEMBER z 1 WITHSCORES; ZMPOP 1 z MIN
SADD s d; SADD t d; SDIFF s t; SINTER s t; SUNION s t; SINTERCARD 2 s t; SDIFFSTORE u s t
SINTERSTORE u s t; SUNIONSTORE u s t; ZUNIONSTORE y 2 s t WEIGHTS 2 3; ZRANGESTORE z y 0 0
ZDIFF 2 y z; ZINTER 2 y z WITHSCORES; ZUNION 2 y z; ZINTERCARD 1 y; ZDIFFSTORE u 1 y
ZINTERSTORE u 2 y z AGGREGATE MAX
XADD x 1-1 a 1; XADD x MAXLEN 5 1-* b 2; XLEN x; XRANGE x - +; XREVRANGE x + - COUNT 1
XGROUP CREATE x g 0; XREADGROUP GROUP g c STREAMS x >; XPENDING x g; XCLAIM x g d 0 1-1
XAUTOCLAIM x g c 0 - JUSTID; XACK x g 1-1; XSETID x 2; XINFO GROUPS x
XREAD STREAMS x 1-1; XDEL x 1-1; XTRIM x MAXLEN 0; TYPE x
BITFIELD bits SET u8 0 200 OVERFLOW SAT INCRBY u8 0 100; BITFIELD_RO bits GET i4 #1
PFADD visitors a b; PFMERGE everyone visitors; PFCOUNT everyone visitors
RPUSH w 1 2 3 4 5; BLPOP w 0; BRPOP w 0; BLMPOP 0 1 w LEFT; BLMOVE w v LEFT LEFT 0; BRPOPLPUSH w v 0
BLPOP w 0.01; ZADD w 1 a 2 b 3 c; BZPOPMIN w 0; BZPOPMAX w 0; BZMPOP 0 1 w MIN; BLPOP w -1
PUBLISH news 1; PUBSUB NUMSUB news; SUBSCRIBE news; PING; UNSUBSCRIBE; PSUBSCRIBE n*; PUNSUBSCRIBE
SLOWLOG RESET; ~SLOWLOG LEN; ~INFO commandstats; CLIENT KILL ID 999999
RESET; GET none; QUIT
""".replace("DIGEST", "e0e1f9fabfc9d4800c877a703b823ac0578ff8db")
PROTOCOLS = (2, 3)
SUMMARY = re.compile(r"\$\d+\r\nSee docs/[\w/]+\.md")
"""Help for people, which names the page where it is now."""


def replies_to(commands, gateway, protocol):
    """Send commands over a new connection, and return the replies as text."""
    with gateway.wire() as wire:
        wire.ask("HELLO", protocol)
        return [wire.ask(*shlex.split(one.removeprefix("~"))).decode() for one in commands]


def record_replies(gateway):
    """Return each command of the conversation with its reply in each protocol."""
    commands = re.split("; |\n", CONVERSATION.strip())
    replies = [replies_to(commands, gateway, protocol) for protocol in PROTOCOLS]
    return [*zip(commands, *replies, strict=True)]


def is_compatible(command, was, now):
    """Tell whether a client that expects the reply ``was`` can use ``now``."""
    if command.startswith("COMMAND DOCS"):
        was, now = (SUMMARY.sub("", reply) for reply in (was, now))
    if command.startswith("SLOWLOG") and was.startswith("-ERR 'slowlog' is not supported"):
        return now.startswith("*")
    if not command.startswith("~"):
        return now == was
    old, new = ({*re.findall(r"[A-Za-z_]+", reply)} for reply in (was, now))
    return now[0] == was[0] and old <= new
