"""Follows the log files of the nodes, the gateway and supervisord."""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from raftcache.common.formats.incidents import (
    STAMP_LENGTH,
    SUPERVISOR,
    CrashParser,
    is_still_damaged,
    keeps_crashing,
    monotonic_ms,
)
from raftcache.common.process.log_tail import LogTail
from raftcache.common.text.names import GATEWAY
from raftcache.gateway.settings import NodeAddress
from raftcache.monitoring.health.observations import CRASHING, DAMAGED

from .processes import ENDED, UNKNOWN

PAST_BYTES = 16 * 1024
"""How much of the end of a log is read first."""


def log_paths(nodes: Sequence[NodeAddress]) -> dict[str, Path]:
    """Return the log of each process. All logs are in one folder, if they are on this host."""
    paths = {node.id: Path(node.log) for node in nodes if node.log}
    if paths:
        folder = next(iter(paths.values())).parent
        paths |= {name: folder / f"{name}.log" for name in (GATEWAY, SUPERVISOR)}
    return paths


def failure_of(node: NodeAddress, process: str) -> str:
    """Return the state of a node that does not answer, if the logs tell more than its process."""
    if not node.log or process in {"paused", UNKNOWN.state}:
        return ""
    paths = log_paths([node])
    folder = paths[node.id].parent.parent / "nodes" / node.id
    if process != "running" and is_still_damaged(paths[node.id], folder):
        return DAMAGED
    may_restart = process in {ENDED.state, "running"}
    return CRASHING if may_restart and keeps_crashing(paths[SUPERVISOR], node.id) else ""


class LogFollower:
    """Reads what is added to the log of one process, also after the file was rotated."""

    def __init__(self, node: str, path: str) -> None:
        self.node = node
        self._tail = LogTail(Path(path), PAST_BYTES)
        self._last_ms = 0.0
        self._crashes = CrashParser()

    def new_events(self) -> Iterator[dict[str, Any]]:
        """Return an event for each new line. From supervisord, return only the incidents."""
        lines = self._tail.new_lines()
        if self.node != SUPERVISOR:
            return (self._event(self.node, line) for line in lines)
        incidents = filter(None, map(self._crashes.parse, lines))
        return (self._event(name, one.line) for one in incidents for name in one.names)

    def _event(self, process: str, line: str) -> dict[str, Any]:
        """Return a line with its time. Lines without one belong to the line before."""
        stamp, text = line[:STAMP_LENGTH], line[STAMP_LENGTH + 1 :]
        try:
            self._last_ms = monotonic_ms(stamp)
        except ValueError:
            text = line
        return {"t_ms": self._last_ms, "node": process, "kind": "log", "line": text}
