"""Incidents in log files: the start and end of each alarm and injected fault, and crashes.

Nodes and gateways log alarms. A process that crashes cannot log that, so crashes are read from
the log of supervisord. Commands add the faults that they inject to that log.
"""

import re
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Final, NamedTuple

from raftcache.common.process.log_tail import READ_BYTES_MAX, LogTail
from raftcache.common.text.names import GATEWAY

SUPERVISOR: Final = "supervisord"
STAMP_LENGTH: Final = len("2026-01-31 23:59:59,999")
UNUSABLE_DATA: Final = "unusable data"
"""Begins the last message of a node that ends because its data is damaged or incomplete."""
DIVERGED_DATA: Final = f"{UNUSABLE_DATA}: ALARM"
"""The same for a node whose state differs from that of the others, although its files are sound."""
_NO_STATE: Final = re.compile(r"holds no state of a node: (\S+) is missing")
CRASH_LOOP_MS: Final = 60_000
"""A process keeps crashing if it has crashed twice in a row within this time."""
OUT_OF_MEMORY: Final = "was killed by the kernel for lack of memory"
FAULTS: Final = frozenset({"down", "paused", "silent", "cut", "disturbed", "alarm"})
"""The values of ``what`` with which a fault begins, in incidents and in the event ``history``."""
_OF_PROCESSES: Final = frozenset({"down", "started", "paused", "resumed"})

_STAMP: Final = r"(\d{4}-\d\d-\d\d \d\d:\d\d:\d\d,\d{3})"
_ALARM: Final = re.compile(rf"{_STAMP} \w+ alarm (started|ended) on (\S+): (.+)")
_SPAWNED: Final = re.compile(rf"{_STAMP} \w+ spawned: '(\S+)'")
_ENDED: Final = re.compile(rf"{_STAMP} \w+ (exited|stopped): (\S+) \(([^;()]+)")
_GAVE_UP: Final = re.compile(rf"{_STAMP} \w+ gave up: (\S+)")
_MEMORY_KILL: Final = re.compile(rf"{_STAMP} \w+ (\S+) {OUT_OF_MEMORY}")
_INJECTED: Final = re.compile(rf"{_STAMP} \w+ injected \((\w+)\) on (\S+): (.+)")
_NEW_RUN: Final = re.compile(rf"{_STAMP} \w+ supervisord started")
_ORDERLY_ENDS: Final = frozenset({"exit status 0", "terminated by SIGTERM"})
_REFUSED_START: Final = "exit status 78"


class Incident(NamedTuple):
    """Something that has happened to a node or to the gateway."""

    stamp: str
    """The local time, in the format of log timestamps."""
    process: str
    """Its name. A fault of links has several, with commas between them."""
    what: str
    """As in the event ``history``."""
    detail: str
    """The alarm, the sentence about a link or disk, or what follows the name of the process."""

    @property
    def names(self) -> list[str]:
        """The processes that the incident concerns."""
        return self.process.split(",")

    @property
    def is_fault(self) -> bool:
        """Whether this incident is the start of a fault rather than a recovery."""
        return self.what in FAULTS

    @property
    def text(self) -> str:
        """The incident as a sentence."""
        if self.what in {"alarm", "alarm ended"}:
            return alarm_text(self.process, self.detail, has_started=self.is_fault)
        if self.what not in _OF_PROCESSES:
            return self.detail
        return f"{'the ' if self.process == GATEWAY else ''}{self.process} {self.detail}"

    @property
    def line(self) -> str:
        """The incident as a line of a log."""
        return f"{self.stamp} {'WARNING' if self.is_fault else 'INFO'} {self.text}"


def present_stamp() -> str:
    """Return the current time as a log timestamp."""
    seconds, milliseconds = divmod(time.time_ns() // 1_000_000, 1_000)
    return f"{time.strftime('%Y-%m-%d %H:%M:%S', time.localtime(seconds))},{milliseconds:03}"


def stamp_of(line: str) -> str:
    """Return the time at the beginning of a log line; empty if the line has no time."""
    return line[:STAMP_LENGTH] if re.match(_STAMP, line) else ""


def monotonic_ms(stamp: str) -> float:
    """Convert the time of a log line to the monotonic clock. Raise ``ValueError`` if invalid."""
    seconds = time.mktime(time.strptime(stamp[:-4], "%Y-%m-%d %H:%M:%S"))
    return round((seconds - time.time() + time.monotonic()) * 1_000) + int(stamp[-3:])


def alarm_text(node: str, alarm: str, *, has_started: bool) -> str:
    """Return the log message for the start or the end of an alarm."""
    return f"alarm {'started' if has_started else 'ended'} on {node}: {alarm}"


def injected_line(what: str, names: Iterable[str], detail: str) -> str:
    """Return the line of supervisord's log for an injected fault or its end."""
    return f"{present_stamp()} INFO injected ({what}) on {','.join(names)}: {detail}\n"


def parse_alarm(line: str) -> Incident | None:
    """Return the incident in a log line of a node or a gateway, if there is one."""
    if (found := _ALARM.match(line)) is None:
        return None
    stamp, verb, node, alarm = found.groups()
    return Incident(stamp, node, "alarm" if verb == "started" else "alarm ended", alarm)


def ends_with_damage(log: Path, kind: str = UNUSABLE_DATA) -> bool:
    """Return whether the last line of a node's log says that the node can't use its data."""
    return _last_message(log).startswith(f" ERROR {kind}: ")


def is_still_damaged(log: Path, folder: Path) -> bool:
    """Return whether a node has refused its folder, and nobody has repaired the folder since."""
    if not ends_with_damage(log):
        return False
    if ends_with_damage(log, DIVERGED_DATA):
        return True
    try:
        if missing := _NO_STATE.search(_last_message(log)):
            return not (folder / missing[1]).exists()  # A disk that is mounted late has old times.
        changed_ns = max(path.lstat().st_ctime_ns for path in (folder, *folder.iterdir()))
        return changed_ns <= log.stat().st_mtime_ns
    except OSError:
        return True


def _last_message(log: Path) -> str:
    lines = LogTail(log, READ_BYTES_MAX).new_lines()
    return lines[-1][STAMP_LENGTH:] if lines else ""


def keeps_crashing(supervisor_log: Path, name: str) -> bool:
    """Return whether the last two processes of a program have crashed, both recently."""
    lines = LogTail(supervisor_log, READ_BYTES_MAX).new_lines()
    ends = [found.groups() for found in map(_ENDED.match, lines) if found and found[3] == name]
    since_ms = time.monotonic() * 1_000 - CRASH_LOOP_MS
    return len(ends) > 1 and all(
        verb == "exited"
        and cause not in {*_ORDERLY_ENDS, _REFUSED_START}
        and monotonic_ms(stamp) > since_ms
        for stamp, verb, _, cause in ends[-2:]
    )


def last_memory_kills(supervisor_log: Path) -> list[Incident]:
    """Return the last kill for lack of memory of each program, since supervisord has started."""
    kills: dict[str, Incident] = {}
    for line in LogTail(supervisor_log, READ_BYTES_MAX).new_lines():
        if _NEW_RUN.match(line):
            kills.clear()
        elif found := _MEMORY_KILL.match(line):
            kills[found[2]] = Incident(found[1], found[2], "down", OUT_OF_MEMORY)
    return sorted(kills.values())


class CrashParser:
    """Finds crashes, injected faults and restarts in supervisord's log. Pass it lines in order."""

    def __init__(self) -> None:
        self._running: set[str] = set()
        self._down: set[str] = set()
        self._out_of_memory: set[str] = set()

    def parse(self, line: str) -> Incident | None:
        """Return the incident in the next line, if there is one."""
        if found := _SPAWNED.match(line):
            return self._on_start(*found.groups())
        if found := _ENDED.match(line):
            return self._on_end(*found.groups())
        if found := _INJECTED.match(line):
            stamp, what, names, detail = found.groups()
            if what == "down":
                self._down.add(names)
            return Incident(stamp, names, what, detail)
        if found := _GAVE_UP.match(line):
            return Incident(found[1], found[2], "down", "stays down, because it fails at its start")
        if found := _MEMORY_KILL.match(line):  # The line about the end follows.
            self._out_of_memory.add(found[2])
        return None

    def _on_start(self, stamp: str, name: str) -> Incident | None:
        if name in self._running:
            return Incident(stamp, name, "down", "starts after a crash of supervisord or the host")
        self._running.add(name)
        if name not in self._down:
            return None
        self._down.remove(name)
        return Incident(stamp, name, "started", "was started again")

    def _on_end(self, stamp: str, verb: str, name: str, cause: str) -> Incident | None:
        self._running.discard(name)
        if cause in _ORDERLY_ENDS:
            return None
        self._down.add(name)
        if verb == "stopped":
            return Incident(stamp, name, "down", "was killed by a command")
        if name in self._out_of_memory:
            self._out_of_memory.remove(name)
            return Incident(stamp, name, "down", OUT_OF_MEMORY)
        failure = "has refused to start" if cause == _REFUSED_START else "has crashed"
        return Incident(stamp, name, "down", f"{failure} ({cause.strip()})")
