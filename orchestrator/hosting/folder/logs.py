"""Reads the logs of the nodes, and follows them across rotation."""

import heapq
import os
import time
from collections import deque
from collections.abc import Iterator
from pathlib import Path

from raftcache.common.formats.incidents import CrashParser, Incident, stamp_of
from raftcache.common.process.log_tail import WHOLE_FILE, LogTail, rotated_files
from raftcache.common.text.program import PROGRAM

from .paths import Paths

POLL_SECONDS = 0.1
_SUPERVISOR_LINES = 10_000
_CHUNK = 65_536


def last_lines(path: Path, count: int) -> list[str]:
    """Return the last ``count`` lines of a file; empty if it can't be read."""
    if count <= 0:
        return []
    try:
        with path.open("rb") as file:
            position = file.seek(0, os.SEEK_END)
            data = b""
            while position > 0 and data.count(b"\n") <= count:
                step = min(_CHUNK, position)
                position -= step
                file.seek(position)
                data = file.read(step) + data
    except OSError:
        return []
    return PROGRAM.restate(data.decode("utf-8", "replace")).splitlines()[-count:]


def last_lines_with_crashes(paths: Paths, names: list[str], count: int) -> dict[str, list[str]]:
    """Return the last lines of each process, including its crashes and injected faults."""
    parser = CrashParser()
    files = rotated_files(paths.supervisor_log)
    lines = [line for file in files for line in last_lines(file, _SUPERVISOR_LINES)]
    incidents = list(filter(None, map(parser.parse, lines)))
    found = {}
    for name in names:
        crashes = [incident.line for incident in incidents if name in incident.names]
        # A line without a time sorts first, so it stays with the line before it.
        merged = heapq.merge(last_lines(paths.log(name), count), crashes, key=stamp_of)
        found[name] = list(deque(merged, maxlen=count))
    return found


def in_order_of_time(logs: dict[str, list[str]]) -> Iterator[tuple[str, str]]:
    """Merge the lines of several processes into (name, line). A traceback stays together."""
    named = ([(name, line) for line in lines] for name, lines in logs.items())
    yield from heapq.merge(*named, key=lambda pair: stamp_of(pair[1]))


class CrashFollower:
    """Reads the crashes and restarts that supervisord logs from now on."""

    def __init__(self, paths: Paths) -> None:
        self._tail = LogTail(paths.supervisor_log)
        self._parser = CrashParser()

    def new_incidents(self, names: list[str]) -> list[Incident]:
        """Return the incidents of these processes since the previous call."""
        incidents = filter(None, map(self._parser.parse, self._tail.new_lines()))
        return [incident for incident in incidents if set(incident.names) & set(names)]


class LogFollower:
    """Reads what processes log from now on, also processes that are added later."""

    def __init__(self, paths: Paths) -> None:
        self._paths = paths
        self._tails = {name: LogTail(paths.log(name)) for name in logging_programs(paths)}
        self._tails[paths.supervisor_log.stem] = LogTail(paths.supervisor_log)
        self._crashes = CrashFollower(paths)

    def new_lines(self, names: list[str]) -> list[tuple[str, str]]:
        """Return (name, line) for the lines of these processes since the previous call."""
        for name in set(names) - set(self._tails):
            self._tails[name] = LogTail(self._paths.log(name), WHOLE_FILE)
        incidents = self._crashes.new_incidents(names)
        crashes = [(name, one.line) for one in incidents for name in one.names if name in names]
        logs = {name: list(map(PROGRAM.restate, self._tails[name].new_lines())) for name in names}
        return [*crashes, *in_order_of_time(logs)]


def logging_programs(paths: Paths) -> list[str]:
    """Return the names of the nodes and the gateway, as far as they have a log."""
    try:
        files = set(paths.logs.glob("*.log")) - {paths.supervisor_log, paths.defects}
    except OSError:
        return []
    return sorted(file.stem for file in files)


def follow(paths: Paths, names: list[str]) -> Iterator[tuple[str, str]]:
    """Yield (name, line) for every new line, without an end."""
    follower = LogFollower(paths)
    while True:
        lines = follower.new_lines(names)
        yield from lines
        if not lines:
            time.sleep(POLL_SECONDS)
