"""An example of each data command, which can be generated with any number and size of items."""

import re
from itertools import chain

from raftcache.gateway.redis.commands.table import COMMANDS

from .small_limits import NAME_BYTES, VALUE_BYTES, Shape

EXAMPLES = {
    "string": """
        APPEND key item; BITFIELD key SET u8 bits 1; BITFIELD_RO key GET u8 bits; GET key; DECR new
        DECRBY new 2; INCR new; INCRBY new 2; INCRBYFLOAT new 0.5; GETDEL key; GETEX key PERSIST
        GETRANGE key 0 -1; SUBSTR key 0 -1; GETSET key item; SET key item GET; SETNX new item
        SETEX new 9000 item; PSETEX new 9000000 item; SETRANGE new 1 item; STRLEN key; TYPE key
        COPY key new; MOVE key 1; RENAME key new; RENAMENX key new; PERSIST key; EXPIRE key 0
        PEXPIRE key 0; EXPIREAT key 1; PEXPIREAT key 1; TTL key; PTTL key; EXPIRETIME key
        PEXPIRETIME key; MEMORY USAGE new; PUBLISH new item; PFADD new items; PFCOUNT new
        PFMERGE new new""",
    "strings": """
        MGET keys; MSET new-keys-and-items; MSETNX new-keys-and-items; DEL keys; UNLINK keys
        EXISTS keys; TOUCH keys; DBSIZE; FLUSHDB; FLUSHALL; KEYS *; RANDOMKEY
        SCAN 0 MATCH 000* COUNT 1000""",
    "list": """
        LINDEX key 0; LINSERT key AFTER item item; LLEN key; LMOVE key new LEFT LEFT; LPOP key count
        RPOP key count; LMPOP 2 new key LEFT COUNT count; LPOS key item COUNT 0; LPUSH new items
        RPUSH new items; LPUSHX key items; RPUSHX key items; LRANGE key 0 -1; LREM key 0 item
        LSET key 0 item; LTRIM key count -1; RPOPLPUSH key new; BLMOVE key new LEFT LEFT 0.01
        BLMPOP 0.01 2 new key LEFT COUNT count; BLPOP key 0.01; BRPOP key 0.01
        BRPOPLPUSH key new 0.01""",
    "hash": """
        HDEL key fields; HEXISTS key item; HGET key 0; HGETALL key; HINCRBY new item 1; HKEYS key
        HINCRBYFLOAT new item 0.5; HLEN key; HMGET key fields; HMSET new pairs; HSET new pairs
        HRANDFIELD key count WITHVALUES; HSCAN key 0 MATCH 0 COUNT 1000; HSETNX new 0 item
        HSTRLEN key 0; HVALS key""",
    "set": """
        SADD new items; SCARD key; SISMEMBER key item; SMEMBERS key; SMISMEMBER key items
        SMOVE key new item; SPOP key 1000; SRANDMEMBER key count; SREM key items
        SSCAN key 0 MATCH 000* COUNT 1000; SDIFF key new; SDIFFSTORE new key; SINTER key key
        SINTERCARD 1 key; SINTERSTORE new key key; SUNION key new; SUNIONSTORE new key""",
    "zset": """
        ZADD new pairs; ZCARD key; ZCOUNT key 0 inf; ZINCRBY new 1 item; ZLEXCOUNT key - +
        ZMPOP 2 new key MIN COUNT count; ZMSCORE key items; ZPOPMAX key count; ZPOPMIN key count
        ZRANDMEMBER key count; ZRANGE key 0 -1; ZRANGEBYLEX key - +; ZRANGEBYSCORE key 0 inf
        ZRANK key item; ZREM key items; ZREMRANGEBYLEX key - (last; ZREMRANGEBYRANK key 0 -2
        ZREMRANGEBYSCORE key 0 (inf; ZREVRANGE key 0 -1; ZREVRANGEBYLEX key + -; ZSCORE key item
        ZREVRANGEBYSCORE key inf 0; ZREVRANK key item; ZSCAN key 0 MATCH 000* COUNT 1000
        ZDIFF 1 key; ZDIFFSTORE new 1 key; ZINTER 2 key key; ZINTERCARD 1 key; ZUNION 1 key
        ZINTERSTORE new 1 key; ZRANGESTORE new key 0 -1; ZUNIONSTORE new 1 key; BZPOPMAX key 0.01
        BZPOPMIN key 0.01; BZMPOP 0.01 1 key MIN COUNT count""",
    "stream": """
        XADD new 1-1 pairs; XDEL key ids; XLEN key; XRANGE key - +; XREAD STREAMS key key 0 0
        XREVRANGE key + -; XTRIM key MAXLEN 0; XSETID key 2""",
    "consumer groups": """
        XREADGROUP GROUP unread c STREAMS key key > 1-9; XACK key read ids; XPENDING key read
        XCLAIM key read other 0 ids; XAUTOCLAIM key read other 0 - COUNT count; XINFO GROUPS key
        XGROUP DELCONSUMER key read c""",
}
"""The examples for each type of ``key``. :func:`arguments_of` fills in the lowercase words."""
CASES = {
    example.split()[0]: (kind, example.split())
    for kind, examples in EXAMPLES.items()
    for example in re.split("[;\n]", examples.strip())
}
NAMES = [
    name.decode()
    for name, row in COMMANDS.items()
    if row.uses_data and (row.plan is not None or row.compute is not None)
]


def arguments_of(words, shape):
    numbers = range(shape.count)
    items = [f"{number:03}".ljust(shape.item_bytes, "x") for number in numbers]
    keys = [f"{number:03}".ljust(shape.name_bytes, "k") for number in numbers]
    new_keys = [f"n{number}".ljust(shape.name_bytes, "k") for number in numbers]
    meanings = {
        "key": ["key".ljust(min(shape.name_bytes, NAME_BYTES), "k")],
        "new": new_keys[:1],
        "keys": keys,
        "item": items[:1],
        "items": items,
        "count": [shape.count],
        "bits": [8 * (shape.item_bytes - 1)],
        "fields": numbers,
        "ids": [f"1-{number}" for number in numbers],
        "pairs": list(chain(*enumerate(items))),
        "new-keys-and-items": list(chain(*zip(new_keys, items, strict=True))),
    }
    return tuple(str(part).encode() for word in words for part in meanings.get(word, [word]))


def setup_of(kind, shape):
    """Return the commands that store data of this shape, with sizes capped at the limits."""
    if kind == "consumer groups":
        entries = setup_of("stream", shape)
        key = entries[0][1]
        groups = [("XGROUP", "CREATE", key, group, 0) for group in ("read", "unread")]
        read = "XREADGROUP", "GROUP", "read", "c", "COUNT", 1, "STREAMS", key, ">"
        return *entries, *groups, *[read] * len(entries)
    item_bytes = min(shape.item_bytes, VALUE_BYTES - (8 if kind == "stream" else 0))
    shape = Shape(shape.count, item_bytes, min(shape.name_bytes, NAME_BYTES))
    key, *items = arguments_of(["key", "items"], shape)
    if kind == "stream":
        return tuple(("XADD", key, f"1-{n}", "f", item) for n, item in enumerate(items))
    if kind == "strings":
        pairs = zip(arguments_of(["keys"], shape), items, strict=True)
        return tuple(("SET", *pair) for pair in pairs)  # One `MSET` could exceed a limit.
    words = {
        "string": "SET key item",
        "list": "RPUSH key items",
        "hash": "HSET key pairs",
        "set": "SADD key items",
        "zset": "ZADD key pairs inf last",
    }
    return (arguments_of(words[kind].split(), shape),)
