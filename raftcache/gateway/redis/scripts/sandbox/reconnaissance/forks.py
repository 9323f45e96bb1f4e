"""Forks the Lua process, for a child whose only effect is a list of reports to its parent."""

import gc
import mmap
import os
import signal
from collections.abc import Iterator
from time import process_time
from typing import Final, NoReturn

from raftcache.gateway.redis.scripts.messages import LENGTH_BYTES

REPORT_BYTES: Final = 1 << 20
"""The child ends when its reports have this total size."""
_STANDARD_STREAMS: Final = 3


class Fork:
    """Forks the process. In the parent, the constructor returns only after the child has ended.

    The reports are in shared memory, so they survive however the child ends.

    Raises:
        OSError: The system has no memory or process to spare.
    """

    def __init__(self) -> None:
        self._reports = mmap.mmap(-1, REPORT_BYTES + LENGTH_BYTES)
        self._size = 0
        pid = os.fork()
        self.is_child = pid == 0
        if self.is_child:
            os.closerange(0, _STANDARD_STREAMS)  # They lead to the gateway and to its log.
            gc.disable()  # A collection would copy the parent's memory.
        else:
            os.waitpid(pid, 0)

    def limit_time(self, seconds: float) -> None:
        """Let the kernel end the child when it has used this much processor time in total."""
        remaining = seconds - process_time()
        if remaining <= 0:
            self.exit()
        signal.setitimer(signal.ITIMER_VIRTUAL, remaining)

    def report(self, data: bytes) -> None:
        """Add a report in the child."""
        start = self._size + LENGTH_BYTES
        end = start + len(data)
        if end > REPORT_BYTES:
            self.exit()
        # The length is written last, because the child can be killed at any moment.
        self._reports[start:end] = data
        self._reports[self._size : start] = len(data).to_bytes(LENGTH_BYTES)
        self._size = end

    def exit(self) -> NoReturn:
        """End the child."""
        os._exit(0)

    def reports(self) -> Iterator[bytes]:
        """Yield the child's reports in the parent."""
        with self._reports as reports:
            while size := int.from_bytes(reports.read(LENGTH_BYTES)):
                yield reports.read(size)
