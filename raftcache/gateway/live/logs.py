"""Follows the log files of the nodes."""

import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from ...common.log_tail import LogTail

PAST_BYTES = 16 * 1024
"""How much of the end of a log is read first."""
_TIME_FORMAT = "%Y-%m-%d %H:%M:%S"
_TIME_LENGTH = len("2026-01-31 23:59:59,999")


class LogFollower:
    """Reads what is added to the log of one node, also after the file was rotated."""

    def __init__(self, node: str, path: str) -> None:
        self.node = node
        self._tail = LogTail(Path(path), PAST_BYTES)
        self._last_ms = 0.0

    def new_events(self) -> Iterator[dict[str, Any]]:
        """Return an event for each new line."""
        return map(self._event, self._tail.new_lines())

    def _event(self, line: str) -> dict[str, Any]:
        """Return a line with its time. Lines without one belong to the line before."""
        stamp, text = line[:_TIME_LENGTH], line[_TIME_LENGTH + 1 :]
        try:
            whole = time.mktime(time.strptime(stamp[:-4], _TIME_FORMAT))
            wall_ms = whole * 1_000 + int(stamp[-3:])
            self._last_ms = wall_ms - (time.time() - time.monotonic()) * 1_000
        except ValueError:
            text = line
        return {"t_ms": self._last_ms, "node": self.node, "kind": "log", "line": text}
