"""Follows the log file of a process, for the command ``logs`` and for the live page."""

from pathlib import Path

READ_BYTES_MAX = 64 * 1024
"""The maximum size of one read. If the log grows faster than it is read, the reader lags behind."""
WHOLE_FILE = 2**63
"""The value of ``past_bytes`` with which a file is read from its start."""


def rotated_files(path: Path) -> list[Path]:
    """Return the previous file of a log, which may not exist, and its present file."""
    return [path.with_name(f"{path.name}.1"), path]


class LogTail:
    """Reads new lines of one file; after a rotation, it reads the new file from its start.

    Reading starts ``past_bytes`` before the current end of the file.
    """

    def __init__(self, path: Path, past_bytes: int = 0) -> None:
        self._path = path
        self._rest = b""
        try:
            found = path.stat()
            self._inode, self._position = found.st_ino, max(0, found.st_size - past_bytes)
        except OSError:
            self._inode, self._position = 0, 0

    def new_lines(self) -> list[str]:
        """Return the complete lines that were added since the last call."""
        try:
            found = self._path.stat()
            if found.st_ino != self._inode or found.st_size < self._position:
                self._inode = found.st_ino
                self._position = 0
                self._rest = b""
            if found.st_size == self._position:
                return []
            with self._path.open("rb") as file:
                file.seek(self._position)
                data = file.read(READ_BYTES_MAX)
        except OSError:
            return []  # The process has not started yet, or the file is being rotated.
        self._position += len(data)
        *lines, self._rest = (self._rest + data).split(b"\n")
        return [line.decode("utf-8", "replace") for line in lines]
