"""``SLOWLOG``."""

from typing import Final

from raftcache.gateway.redis.commands.plans import Arguments, integer, wrong_arity
from raftcache.gateway.redis.execution.state import ClientState
from raftcache.gateway.redis.monitoring.slow_log import SlowEntry
from raftcache.gateway.redis.resp.replies import OK, Reply, ReplyError, Status

_DEFAULT_COUNT: Final = 10
_BAD_COUNT: Final = "ERR count should be greater than or equal to -1"
_HELP: Final = (
    b"SLOWLOG GET [count]: return the newest slow commands of this gateway; -1 returns all.",
    b"SLOWLOG LEN: return the number of entries.",
    b"SLOWLOG RESET: remove all entries.",
)


def slowlog(client: ClientState, arguments: Arguments) -> Reply:
    """``SLOWLOG GET [count]``, ``LEN``, ``RESET`` and ``HELP``."""
    log = client.gateway.slow_log
    match arguments[1].upper():
        case b"GET":
            return list(map(_reply_of, log.entries()[: _count_in(arguments[2:])]))
        case b"LEN":
            return len(log.entries())
        case b"RESET":
            client.require_admin("slowlog|reset")
            log.clear()
            return OK
        case _:
            return list(map(Status, _HELP))


def _count_in(options: Arguments) -> int | None:
    """Return how many entries are requested, or None for all entries."""
    if len(options) > 1:
        raise wrong_arity([b"slowlog|get"])
    try:
        count = integer(options[0]) if options else _DEFAULT_COUNT
    except ReplyError:
        raise ReplyError(_BAD_COUNT) from None
    if count < -1:
        raise ReplyError(_BAD_COUNT)
    return None if count == -1 else count


def _reply_of(entry: SlowEntry) -> Reply:
    times = int(entry.ended_at), round(entry.seconds * 1e6)
    return [entry.id, *times, entry.arguments, entry.address.encode(), entry.client_name]
