"""Collects the alarms, crashes and injected faults in the log files, which outlast the gateway.

The gateway also logs the changes of alarms that are missing in these files. Some alarms compare
several nodes, a node that restarts forgets its alarms, and the logs of other hosts cannot be read.

For the hour that the page covers, this also keeps the events that it lists, such as elections.
"""

import asyncio
import logging
import time
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from operator import attrgetter
from pathlib import Path
from typing import Any, Final

import msgspec

from raftcache.alarms import Alarm, code_of, memory_problem_of, sentence_of
from raftcache.common.formats.incidents import (
    SUPERVISOR,
    CrashParser,
    Incident,
    monotonic_ms,
    parse_alarm,
    present_stamp,
)
from raftcache.common.process.log_tail import WHOLE_FILE, LogTail, rotated_files
from raftcache.common.text.names import GATEWAY, in_order, join_names
from raftcache.gateway.api.context import Context
from raftcache.monitoring.health.history import Line
from raftcache.monitoring.health.observations import Observation, alarms_of, state_of
from raftcache.status import Status

from .logs import log_paths

KEPT_MAX: Final = 100
"""The number of incidents kept per log. Frequent incidents do not displace rare incidents."""
KEPT_MS: Final = 3_600_000
RECENT_MAX: Final = 2_000
"""How many faults, and how many listed events, are kept for :data:`KEPT_MS` in any case."""
_LISTED: Final = frozenset({"history", "election", "transfer"})
TOGETHER_MS: Final = 2_000
"""The same alarm on several nodes within this time is listed once."""
_COMPARING_ALARMS: Final = frozenset({Alarm.NEVER_EVICT_DIFFERS, Alarm.TRUSTED_KEYS_DIFFER})

_log = logging.getLogger("raftcache.gateway")


class Incidents:
    """The latest incidents of a cluster. ``count`` rises with each incident."""

    def __init__(self, context: Context) -> None:
        self.count = 0
        self._context = context
        self._by_log: dict[str, list[Incident]] = {}
        self._faults: deque[Incident] = deque(maxlen=RECENT_MAX)
        self._events: deque[Mapping[str, Any]] = deque(maxlen=RECENT_MAX)
        self._tails: dict[str, LogTail] = {}
        self._crashes = CrashParser()
        self._reading = asyncio.Lock()
        self._alarms: dict[str, dict[str, Incident]] = {}
        """The last change of each alarm, by node and code."""
        self._unlogged: set[tuple[str, str]] = set()
        """The nodes and codes for which the logs disagreed with the previous sample."""
        self._uptimes_ms: dict[str, float] = {}

    def keep(self, events: Iterable[Mapping[str, Any]]) -> None:
        """Keep those of these events that the page lists."""
        listed = [event for event in events if event.get("kind") in _LISTED]
        self._events += listed
        self.count += len(listed)

    def events(self) -> list[Mapping[str, Any]]:
        """Return the kept events of the last hour."""
        return [event for event in self._events if _is_recent(event["t_ms"])]

    def lines(self) -> list[Line]:
        """Return the incidents, oldest first."""
        incidents = [incident for found in self._by_log.values() for incident in found]
        kept = set(incidents)
        incidents += [
            one for one in self._faults if one not in kept and _is_recent(monotonic_ms(one.stamp))
        ]
        lines: list[Line] = []
        last_positions: dict[str, int] = {}
        for code, incident in _in_words(sorted(incidents, key=attrgetter("stamp"))):
            line = _line_of(incident, incident.names)
            position = last_positions.get(code)
            if position is not None and _is_same_change(lines[position], line):
                first = lines[position]
                line = _line_of(incident, in_order({*first.nodes, incident.process}))
                lines[position] = msgspec.structs.replace(line, t_ms=first.t_ms)
            else:
                last_positions[code] = len(lines)
                lines.append(line)
        return lines

    async def read_logs(self) -> None:
        """Read what was added to the log files since the previous call."""
        async with self._reading:
            for name, path in log_paths(self._context.nodes).items():
                parse = self._crashes.parse if name == SUPERVISOR else parse_alarm
                for tail in self._unread_tails(name, path):
                    await self._read(name, tail, parse)

    def _unread_tails(self, name: str, path: Path) -> list[LogTail]:
        if name in self._tails:  # The gateway knows what its present process has logged.
            return [] if name == GATEWAY else [self._tails[name]]
        tails = [LogTail(file, WHOLE_FILE) for file in rotated_files(path)]
        self._tails[name] = tails[-1]
        return tails

    async def _read(
        self, name: str, tail: LogTail, parse: Callable[[str], Incident | None]
    ) -> None:
        while lines := tail.new_lines():
            for incident in filter(None, map(parse, lines)):
                self._add(name, incident)
            await asyncio.sleep(0)  # Clients are served between the chunks of a long log.

    def _add(self, log: str, incident: Incident) -> None:
        self.count += 1
        if log == SUPERVISOR:
            self._faults.append(incident)
            if incident.what not in {"down", "started"}:
                return  # Only commands cause these, and nobody looks for them days later.
        kept = self._by_log.setdefault(log, [])
        kept.append(incident)
        if len(kept) > KEPT_MAX:
            codes = [code_of(earlier.detail) for earlier in kept]
            [(most_frequent, _)] = Counter(codes).most_common(1)
            del kept[codes.index(most_frequent)]
        if incident.what.startswith("alarm"):
            alarms = self._alarms.setdefault(incident.process, {})
            code = code_of(incident.detail)
            if incident.stamp >= alarms.get(code, incident).stamp:
                alarms[code] = incident

    async def on_sample(self, statuses: Mapping[str, Status]) -> None:
        """Log the incidents that these statuses reveal, unless a log already has them."""
        await self.read_logs()
        before, self._unlogged = self._unlogged, set()
        nodes = [Observation(name, state_of(status), status) for name, status in statuses.items()]
        for name, alarms in alarms_of(nodes).items():
            has_log = name in self._tails
            if not has_log:
                self._check_uptime(name, statuses[name].uptime_ms)
            for code, incident in self._missing_changes(name, alarms):
                if not has_log or code in _COMPARING_ALARMS or (name, code) in before:
                    self._record(incident)
                else:  # The node's own line may be on its way to the file.
                    self._unlogged.add((name, code))

    def _missing_changes(
        self, name: str, alarms: tuple[str, ...]
    ) -> Iterator[tuple[str, Incident]]:
        active = {code_of(alarm): alarm for alarm in alarms}
        logged = {code for code, last in self._alarms.get(name, {}).items() if last.is_fault}
        for code in sorted(logged - active.keys()):
            yield code, Incident(present_stamp(), name, "alarm ended", code)
        for code in sorted(active.keys() - logged):
            yield code, Incident(present_stamp(), name, "alarm", active[code])

    def _check_uptime(self, name: str, uptime_ms: float) -> None:
        if uptime_ms < self._uptimes_ms.get(name, 0):
            detail = "has restarted after a stop or a crash"
            self._record(Incident(present_stamp(), name, "down", detail))
        self._uptimes_ms[name] = uptime_ms

    def _record(self, incident: Incident) -> None:
        _log.log(logging.WARNING if incident.is_fault else logging.INFO, "%s", incident.text)
        # This change is the latest, even if the clock was set back.
        self._alarms.get(incident.process, {}).pop(code_of(incident.detail), None)
        self._add(GATEWAY, incident)


def _is_recent(at_ms: float) -> bool:
    return at_ms >= time.monotonic() * 1_000 - KEPT_MS


def _in_words(incidents: Iterable[Incident]) -> Iterator[tuple[str, Incident]]:
    """Yield (alarm code, incident), with the code removed from the text of memory alarms.

    The log line for the end of an alarm has only the code. The end of a memory alarm therefore gets
    its description from the alarm's start.
    """
    problems: dict[tuple[str, str], str] = {}
    for incident in incidents:
        detail = incident.detail
        code = code_of(detail)
        if incident.what == "alarm ended":
            detail = problems.get((incident.process, code), detail)
        elif problem := memory_problem_of(detail):
            problems[incident.process, code] = problem
            detail = sentence_of(detail)
        yield code, incident._replace(detail=detail)


def _is_same_change(first: Line, later: Line) -> bool:
    """Return whether two lines with the same code report one start or end of an alarm."""
    is_soon = later.t_ms < first.t_ms + TOGETHER_MS
    return is_soon and first.what == later.what and first.what.startswith("alarm")


def _line_of(incident: Incident, names: list[str]) -> Line:
    return Line(
        t_ms=monotonic_ms(incident.stamp),
        what=incident.what,
        is_fault=incident.is_fault,
        nodes=names,
        text=incident._replace(process=join_names(names)).text,
    )
