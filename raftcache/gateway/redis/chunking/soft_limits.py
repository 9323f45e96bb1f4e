"""The reply sizes at which a reader of streams gets fewer entries, instead of an error.

The reader's next command continues after the last entry. These limits are *soft*: the chunk that
exceeds them is still returned, so each reply has at least one entry.
"""

from collections.abc import Awaitable, Callable
from typing import Final

from raftcache.client.raw import Operation, Result
from raftcache.gateway.redis.limits import (
    CONNECTIONS_BYTES_MAX,
    ELEMENT_OVERHEAD_BYTES,
    STREAM_REPLY_BYTES,
    TRANSACTION_REPLY_BYTES_MAX,
)

REDUCED_REPLY_BYTES: Final = TRANSACTION_REPLY_BYTES_MAX // 4
"""The size of a reply that can't be complete anyway. More would only hold a lock for longer."""
SKIPPED: Final[Result] = {"ok": True, "count": 0, "unmet": None, "is_skipped": True}
"""The result for a stream that was not read, because earlier streams have filled the reply."""


def soft_limit_for(stream_count: int) -> int:
    """Return the limit for a command that delivers from this many streams."""
    return STREAM_REPLY_BYTES if stream_count == 1 else TRANSACTION_REPLY_BYTES_MAX


def read_limit() -> int:
    """Return the limit for ``XREAD``, whose encoded reply must fit into the connections' limit."""
    return min(STREAM_REPLY_BYTES, CONNECTIONS_BYTES_MAX // 2)


def has_enough(room_bytes: int | None, size: int, count: int, remaining: int) -> bool:
    """Return whether the read of a stream ends after ``count`` entries with ``size`` bytes.

    The ``remaining`` entries are assumed to be equally large. If ``room_bytes`` is None, the read
    must be complete.
    """
    if room_bytes is None or size < min(room_bytes, REDUCED_REPLY_BYTES):
        return False
    return size * (count + remaining) > room_bytes * count


async def fits_whole(
    execute: Callable[[Operation], Awaitable[Result]], key: bytes, room_bytes: int | None
) -> bool:
    """Return whether all entries of a stream fit. This overrules the estimate of ``has_enough``."""
    if room_bytes is None:
        return True
    stat = await execute({"op": "stat", "key": key})
    if not stat.get("length"):
        return False
    size: int = stat["size"] + 2 * ELEMENT_OVERHEAD_BYTES * stat["length"]
    return size <= room_bytes
