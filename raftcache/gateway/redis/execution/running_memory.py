"""Limits the memory of large commands and transactions, which outlive their connections."""

import contextlib
from collections.abc import Iterator, Sequence

from raftcache.gateway.redis.limits import ARGUMENT_OVERHEAD_BYTES, RUNNING_BYTES_MAX
from raftcache.gateway.redis.resp.replies import ReplyError


def command_bytes(arguments: Sequence[bytes], keys: int) -> int:
    """Estimate the memory that a command needs at the gateway.

    ``keys`` is the number of arguments that need extra memory for an operation of their own, such
    as the keys of ``MGET``.
    """
    return sum(map(len, arguments)) + ARGUMENT_OVERHEAD_BYTES * (1 + len(arguments) + 2 * keys)


class RunningMemory:
    """The memory of the chunked commands of one gateway."""

    def __init__(self) -> None:
        self._running_bytes = 0

    @contextlib.contextmanager
    def reserve(self, size: int) -> Iterator[None]:
        """Count the memory of a chunked command, which continues even if its connection closes.

        Raises:
            ReplyError: Together with other chunked commands, it would exceed the memory limit.
        """
        if self._running_bytes + size > RUNNING_BYTES_MAX:
            raise ReplyError(
                "ERR the large commands and transactions of this gateway would exceed"
                f" {RUNNING_BYTES_MAX >> 20} MiB: try again when the running commands have ended",
                applied="no",
            )
        self._running_bytes += size
        try:
            yield
        finally:
            self._running_bytes -= size
