"""The errors for commands that the gateway does not have."""

from collections.abc import Iterable
from typing import Final

from raftcache.gateway.redis.resp.replies import ErrorCode, ReplyError, shown

from .plans import Arguments
from .redaction import SHOWN_BYTES, first_word, harmless_arguments

_MISSING: Final = {
    "sharded channels": "SPUBLISH SSUBSCRIBE SUNSUBSCRIBE",
    "geospatial indexes": """GEOADD GEODIST GEOHASH GEOPOS GEORADIUS GEORADIUSBYMEMBER
        GEORADIUSBYMEMBER_RO GEORADIUS_RO GEOSEARCH GEOSEARCHSTORE""",
    "bitmaps": "BITCOUNT BITOP BITPOS GETBIT SETBIT",
    "functions": "FCALL FCALL_RO FUNCTION",
    "this command": "LCS MONITOR OBJECT SORT SORT_RO SWAPDB",
}
_ADVICE: Final = {
    **{
        names: f"Raft Cache offers most commands of Redis, but not {what}"
        for what, names in _MISSING.items()
    },
    "ACL": "the gateway has tokens with roles instead of users (docs/operate/security.md)",
    "BGREWRITEAOF BGSAVE SAVE": (
        "the nodes take their own snapshots (docs/operate/backup-and-recovery.md)"
    ),
    "DUMP MIGRATE PSYNC REPLICAOF RESTORE SLAVEOF SYNC": (
        "copy data from or to Redis with `import redis://HOST:PORT` and"
        " `export redis://HOST:PORT` of the command line (docs/guides/move-from-redis.md)"
    ),
    "LATENCY": "use SLOWLOG, or the metrics for Prometheus (docs/operate/monitoring.md)",
}
UNSUPPORTED: Final = {
    name.encode(): advice for names, advice in _ADVICE.items() for name in names.split()
}
"""The explanations by the names of the commands, in upper case."""


def config_refusal(subcommand: str) -> ReplyError:
    """Return the error for an attempt to change the configuration."""
    return ReplyError(
        f"ERR 'config|{subcommand}' is not supported: edit cluster.yaml, and apply it with `up`"
        " (docs/reference/configuration.md)",
        applied="no",
    )


def subcommand_refusal(arguments: Arguments, known: Iterable[bytes]) -> ReplyError:
    """Return the error for a subcommand that is not in the table."""
    name = shown(first_word(arguments[1]))
    if arguments[0].upper() == b"CONFIG" and name.upper() == "REWRITE":
        return config_refusal("rewrite")
    if arguments[0].upper() in (b"XGROUP", b"XINFO"):  # They have all subcommands of Redis.
        known = [arguments[0].upper() + b" HELP"]
    return ReplyError(f"ERR unknown subcommand '{name}'. Try {b', '.join(known).decode()}.")


def refusal(arguments: Arguments) -> ReplyError:
    """Return the error for a command that is not in the table."""
    name = shown(first_word(arguments[0]))
    if advice := UNSUPPORTED.get(arguments[0].upper()):
        return ReplyError(f"ERR '{name.lower()}' is not supported: {advice}")
    start = b""
    for argument in harmless_arguments(arguments):
        if len(start) >= SHOWN_BYTES:
            break
        start += b"'%b' " % argument[: SHOWN_BYTES - len(start)].partition(b"\0")[0]
    return ReplyError(
        f"ERR unknown command '{name}', with args beginning with: {shown(start, len(start))}",
        ErrorCode.UNKNOWN_COMMAND,
    )
