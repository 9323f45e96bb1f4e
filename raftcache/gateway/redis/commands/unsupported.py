"""The errors for commands that the gateway does not have."""

from typing import Final

from ..replies import ReplyError, shown
from .plans import Arguments

_MISSING: Final = {
    "blocking commands": "BLMOVE BLMPOP BLPOP BRPOP BRPOPLPUSH",
    "sets": """SADD SCARD SDIFF SDIFFSTORE SINTER SINTERCARD SINTERSTORE SISMEMBER SMEMBERS
        SMISMEMBER SMOVE SPOP SRANDMEMBER SREM SSCAN SUNION SUNIONSTORE""",
    "sorted sets": """BZMPOP BZPOPMAX BZPOPMIN ZADD ZCARD ZCOUNT ZDIFF ZDIFFSTORE ZINCRBY ZINTER
        ZINTERCARD ZINTERSTORE ZLEXCOUNT ZMPOP ZMSCORE ZPOPMAX ZPOPMIN ZRANDMEMBER ZRANGE
        ZRANGEBYLEX ZRANGEBYSCORE ZRANGESTORE ZRANK ZREM ZREMRANGEBYLEX ZREMRANGEBYRANK
        ZREMRANGEBYSCORE ZREVRANGE ZREVRANGEBYLEX ZREVRANGEBYSCORE ZREVRANK ZSCAN ZSCORE ZUNION
        ZUNIONSTORE""",
    "streams": """XACK XADD XAUTOCLAIM XCLAIM XDEL XGROUP XINFO XLEN XPENDING XRANGE XREAD
        XREADGROUP XREVRANGE XSETID XTRIM""",
    "sharded channels": "SPUBLISH SSUBSCRIBE SUNSUBSCRIBE",
    "geospatial indexes": """GEOADD GEODIST GEOHASH GEOPOS GEORADIUS GEORADIUSBYMEMBER
        GEORADIUSBYMEMBER_RO GEORADIUS_RO GEOSEARCH GEOSEARCHSTORE""",
    "HyperLogLogs": "PFADD PFCOUNT PFMERGE",
    "bit operations": "BITCOUNT BITFIELD BITFIELD_RO BITOP BITPOS GETBIT SETBIT",
    "functions": "FCALL FCALL_RO FUNCTION",
    "this command": "DUMP LCS MIGRATE MONITOR OBJECT RESTORE SORT SORT_RO SWAPDB",
}
_WHAT: Final = {name.encode(): what for what, names in _MISSING.items() for name in names.split()}
_SHOWN_BYTES: Final = 128


def refusal(arguments: Arguments) -> ReplyError:
    """Return the error for a command that is not in the table."""
    name = shown(arguments[0])
    what = _WHAT.get(arguments[0].upper())
    if what is not None:
        return ReplyError(
            f"ERR '{name.lower()}' is not supported: Raft Cache offers most commands of Redis, but"
            f" not {what}"
        )
    if arguments[0].upper() in (b"LATENCY", b"SLOWLOG"):
        return ReplyError(
            f"ERR '{name.lower()}' is not supported: Raft Cache shows the duration of requests in"
            " its metrics for Prometheus (docs/operate/monitoring.md)"
        )
    start = b""
    for argument in arguments[1:]:
        if len(start) >= _SHOWN_BYTES:
            break
        start += b"'%b' " % argument[: _SHOWN_BYTES - len(start)].partition(b"\0")[0]
    return ReplyError(
        f"ERR unknown command '{name}', with args beginning with: {shown(start, len(start))}"
    )
