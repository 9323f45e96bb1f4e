"""Measures the commands of one connection.

A command lasts from its turn until its reply. The commands that share a request, and the commands
of a transaction, each count with an equal share of that time.
"""

from collections import Counter
from operator import itemgetter
from time import monotonic
from typing import Any, Final

from ..cluster.deadline import Deadline
from ..commands.call_counts import KNOWN_NAMES, SIMPLE_NAMES, UNKNOWN, counted_name, is_rejected
from ..commands.plans import Arguments
from ..resp.replies import QUEUED, Reply, ReplyError
from .command_stats import CommandStats
from .slow_log import SLOW_SECONDS, SlowLog

_SPELLING: Final = itemgetter(0)
_ORDINARY: Final = {
    spelling: name
    for spelling, name in SIMPLE_NAMES.items()
    if name not in ("exec", "discard", "reset")
}
"""The commands that neither have subcommands nor end a transaction. They are counted faster."""


class _Exec(list[bytes]):
    """The arguments of ``EXEC``, with the names of its queued commands."""

    __slots__ = ("queued",)
    queued: list[str]


class Meter:
    """Pairs the replies of a connection with its commands. ``labels`` has the client's name."""

    def __init__(
        self, stats: CommandStats, slow_log: SlowLog, address: str, labels: dict[bytes, bytes]
    ) -> None:
        self.begun: list[Arguments] = []
        """The commands that are not answered. The connection appends each before it begins."""
        self.answered_at = monotonic()
        self._last_name = "NULL"
        self._stats = stats
        self._by_name = stats.by_name
        self._slow_log = slow_log
        self._address = address
        self._labels = labels

    @property
    def last_command(self) -> str:
        """The name of the command that runs, or else of the command that was answered last."""
        return counted_name(self.begun[0]) if self.begun else self._last_name

    def begin_exec(self, queued: list[str]) -> None:
        """Count these commands with the reply of the ``EXEC`` that is beginning."""
        arguments = self.begun[-1] = _Exec(self.begun[-1])
        arguments.queued = queued

    def count_one(self, reply: Reply, deadline: Deadline) -> None:
        """Count the next reply."""
        arguments = self.begun.pop(0)
        self.answered_at = now = monotonic()
        seconds = now - deadline.started_at - deadline.idle_seconds
        name = _ORDINARY.get(arguments[0])
        if (
            name is None
            or isinstance(reply, ReplyError)
            or (seconds >= SLOW_SECONDS and self._slow_log.wants(seconds, now))
        ):
            self._count_each([arguments], [reply], seconds)
            return
        self._last_name = name
        if reply is not QUEUED:
            self._by_name[name].durations.observe(seconds)

    def count(self, replies: list[Reply], deadline: Deadline) -> None:
        """Count the next replies, whose commands were executed together."""
        count = len(replies)
        if count == 1:
            self.count_one(replies[0], deadline)
            return
        calls = self.begun[:count]
        del self.begun[:count]
        self.answered_at = now = monotonic()
        seconds = now - deadline.started_at
        spellings = _frequencies([*map(_SPELLING, calls)])
        if (
            ReplyError in {*map(type, replies)}
            or not spellings.keys() <= _ORDINARY.keys()
            or replies[-1] is QUEUED
        ):
            self._count_each(calls, replies, seconds)
            return
        for spelling, times in spellings.items():
            self._by_name[_ORDINARY[spelling]].durations.observe(seconds / count, times)
        self._last_name = _ORDINARY[calls[-1][0]]
        if seconds >= SLOW_SECONDS and self._slow_log.wants(seconds, now):
            is_uniform = len(spellings) == 1 and not self._last_name.startswith("eval")
            logged = calls[:1] if is_uniform else calls
            self._log_slow([(_ORDINARY[call[0]], call, "ok") for call in logged], seconds)

    def _count_each(self, calls: list[Arguments], replies: list[Reply], seconds: float) -> None:
        share = seconds / len(calls)
        executed = []
        for arguments, reply in zip(calls, replies, strict=True):
            name = self._last_name = counted_name(arguments)
            result: str | None = "ok"
            if isinstance(reply, ReplyError):
                result = self._count_error(name, arguments, reply)
            elif type(arguments) is _Exec and isinstance(reply, list):
                self._count_queued(arguments.queued, reply, share)
            if result is not None and reply is not QUEUED:
                self._stats.of(name).durations.observe(share)
                executed.append((name, arguments, result))
        if seconds >= SLOW_SECONDS and self._slow_log.wants(seconds, self.answered_at):
            self._log_slow(executed, seconds)

    def _count_error(self, name: str, arguments: Arguments, error: ReplyError) -> str | None:
        """Return the code of the error; None if the call was rejected."""
        code = self._stats.count_error(error)
        if code == "NOAUTH" and name not in KNOWN_NAMES:  # Strangers must not use up the names.
            name = self._last_name = UNKNOWN
        if is_rejected(arguments, error):
            self._stats.of(name).rejected += 1
            return None
        self._stats.of(name).failed += 1
        return code

    def _count_queued(self, names: list[str], replies: list[Reply], seconds: float) -> None:
        for name, times in _frequencies(names).items():
            self._stats.of(name).durations.observe(seconds / len(names), times)
        if ReplyError in map(type, replies):
            for name, reply in zip(names, replies, strict=False):
                if isinstance(reply, ReplyError):
                    self._stats.of(name).failed += 1
                    self._stats.count_error(reply)

    def _log_slow(self, calls: list[tuple[str, Arguments, str]], seconds: float) -> None:
        """Log each script of a request once. Without scripts, log each command once."""
        scripts = {call[1][1]: call for call in calls if call[0].startswith("eval")}
        distinct = [*scripts.values()] or [*{call[0]: call for call in calls}.values()]
        client = self._address, self._labels.get(b"name", b"")
        for name, arguments, result in distinct:
            self._slow_log.add(name, arguments, seconds, client, result)


def _frequencies(items: list[Any]) -> dict[Any, int]:
    """Return how often each item occurs. Mostly, all items are equal."""
    if items and items[0] == items[-1] and items.count(items[0]) == len(items):
        return {items[0]: len(items)}
    return Counter(items)
