"""The errors for commands that the gateway does not have."""

from typing import Final

from ..resp.replies import ErrorCode, ReplyError, shown
from .plans import Arguments

_MISSING: Final = {
    "consumer groups": "XACK XAUTOCLAIM XCLAIM XGROUP XPENDING XREADGROUP",
    "sharded channels": "SPUBLISH SSUBSCRIBE SUNSUBSCRIBE",
    "geospatial indexes": """GEOADD GEODIST GEOHASH GEOPOS GEORADIUS GEORADIUSBYMEMBER
        GEORADIUSBYMEMBER_RO GEORADIUS_RO GEOSEARCH GEOSEARCHSTORE""",
    "HyperLogLogs": "PFADD PFCOUNT PFMERGE",
    "bitmaps": "BITCOUNT BITOP BITPOS GETBIT SETBIT",
    "functions": "FCALL FCALL_RO FUNCTION",
    "this command": "DUMP LCS MIGRATE MONITOR OBJECT RESTORE SORT SORT_RO SWAPDB XINFO XSETID",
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
        f"ERR unknown command '{name}', with args beginning with: {shown(start, len(start))}",
        ErrorCode.UNKNOWN_COMMAND,
    )
