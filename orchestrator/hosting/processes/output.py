"""Passes on what a command prints, and keeps the end of it."""

import os
import select
import termios
import threading
import tty
from contextlib import suppress
from typing import Self

KEPT_BYTES = 256 * 1024
_POLL_SECONDS = 0.05
_LAST_READS_MAX = 64
"""After the command has ended. Processes that it left behind could print without an end."""


class CopiedOutput:
    """Two descriptors for a command, ``stdout`` and ``stderr``, that lead to the given ones.

    Where these are terminals, the command sees terminals, so it keeps its colours and does not
    buffer its lines. If they are the same file, it gets one descriptor, which keeps their order.
    """

    def __init__(self, stdout: int, stderr: int) -> None:
        self._targets: dict[int, int] = {}
        self._kept = bytearray()
        self._end = threading.Event()
        self.stdout = self._lead_to(stdout)
        is_same = os.path.sameopenfile(stdout, stderr)
        self.stderr = self.stdout if is_same else self._lead_to(stderr)
        self._thread = threading.Thread(target=self._copy, name="output")

    @property
    def text(self) -> str:
        """The last :data:`KEPT_BYTES` of the output, which may be no text."""
        return self._kept.decode(errors="replace")

    def __enter__(self) -> Self:
        """Begin to copy."""
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        """Copy what is left, and close the descriptors."""
        for descriptor in {self.stdout, self.stderr}:
            os.close(descriptor)
        self._end.set()
        self._thread.join()
        for source in self._targets:
            os.close(source)

    def _lead_to(self, target: int) -> int:
        if os.isatty(target):
            source, inlet = os.openpty()
            tty.setraw(inlet)  # The real terminal converts the line ends.
            termios.tcsetwinsize(inlet, termios.tcgetwinsize(target))
        else:
            source, inlet = os.pipe()
        self._targets[source] = target
        return inlet

    def _copy(self) -> None:
        last_reads = 0
        while self._targets and last_reads < _LAST_READS_MAX:
            has_ended = self._end.is_set()
            ready, _, _ = select.select(self._targets, (), (), _POLL_SECONDS)
            if has_ended and not ready:
                return
            last_reads += has_ended
            for source in ready:
                if not self._copy_once(source):
                    del self._targets[source]
                    os.close(source)  # If the reader is gone, the command gets SIGPIPE.

    def _copy_once(self, source: int) -> bool:
        with suppress(OSError):
            data = rest = os.read(source, 65_536)
            self._kept += data
            del self._kept[:-KEPT_BYTES]
            while rest:
                select.select((), [self._targets[source]], ())
                rest = rest[os.write(self._targets[source], rest) :]
            return bool(data)
        return False
