"""Writes all output to pipes and terminals that are non-blocking, or reports the failure.

The program that started us may have made the shared pipe or terminal non-blocking, as Node.js does.
Python would lose what can't be written at once.
"""

import io
import select
import sys
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer


class OutputFailed(OSError):  # noqa: N818 - named for the fact
    """The output can't be written, for example because the disk is full."""


class _BlockingFile(io.FileIO):
    """Waits until the file can be written. Other users of the file are not affected."""

    def write(self, data: "ReadableBuffer", /) -> int:
        """Write at least one byte of the data."""
        try:
            while (written := super().write(data)) is None:
                select.select([], [self], [])
        except BrokenPipeError:
            raise
        except OSError as error:
            raise OutputFailed(error.errno, error.strerror) from error
        return written


class _Unbuffered(io.BufferedWriter):
    """Writes everything at once, as Python does with ``PYTHONUNBUFFERED``."""

    def write(self, data: "ReadableBuffer", /) -> int:
        """Write all of the data."""
        written = super().write(data)
        self.flush()
        return written


def make_output_blocking() -> None:
    """Replace stdout and stderr by streams that wait, and that raise :class:`OutputFailed`."""
    for name in ("stdout", "stderr"):
        stream = getattr(sys, name)
        if isinstance(stream, io.TextIOWrapper):
            writer = _Unbuffered if stream.write_through else io.BufferedWriter
            blocking = io.TextIOWrapper(
                writer(_BlockingFile(stream.fileno(), "w", closefd=False)),
                encoding=stream.encoding,
                errors=stream.errors,
                line_buffering=stream.line_buffering,
                write_through=stream.write_through,
            )
            setattr(sys, name, blocking)
