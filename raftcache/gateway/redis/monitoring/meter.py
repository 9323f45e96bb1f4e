"""Measures the commands of one connection.

A command is timed from the start of its execution until its reply, without the wait for earlier
commands of the connection. The commands that share a request, and the commands of a transaction,
each count with an equal share of that time.
"""

from collections import deque
from time import monotonic
from typing import Final

from raftcache.gateway.redis.backend.context import CommandContext
from raftcache.gateway.redis.commands.call_counts import (
    KNOWN_NAMES,
    SIMPLE_NAMES,
    UNKNOWN,
    counted_name,
    is_rejected,
)
from raftcache.gateway.redis.commands.plans import Arguments
from raftcache.gateway.redis.resp.replies import QUEUED, LimitError, Reply, ReplyError

from .command_stats import CommandStats
from .slow_log import SlowLog

_ERRORS: Final = frozenset({ReplyError, LimitError})
_ORDINARY: Final = frozenset(
    spelling for spelling, name in SIMPLE_NAMES.items() if name not in ("exec", "discard", "reset")
)
"""The commands that neither have subcommands nor end a transaction can be counted in bulk."""


class _Exec(list[bytes]):
    """The arguments of ``EXEC``, with the names of its queued commands."""

    __slots__ = ("queued",)
    queued: list[str]


class Meter:
    """Counts and times the commands of a connection, by matching each reply to its command.

    ``labels`` contains the client's name, for the slow log.
    """

    def __init__(
        self, stats: CommandStats, slow_log: SlowLog, address: str, labels: dict[bytes, bytes]
    ) -> None:
        self.begun: deque[Arguments] = deque()
        """The commands that are not answered. The connection appends each before it begins."""
        self.answered_at = monotonic()
        self._last_name = "NULL"
        self._stats = stats
        self._by_spelling = stats.by_spelling
        self._slow_log = slow_log
        self._address = address
        self._labels = labels

    @property
    def last_command(self) -> str:
        """The name of the command that runs, or else of the command that was answered last."""
        return counted_name(self.begun[0]) if self.begun else self._last_name

    def has_begun(self, names: frozenset[str]) -> bool:
        """Return whether any of these commands is unanswered, also within a running ``EXEC``."""
        return not all(
            names.isdisjoint(call.queued if type(call) is _Exec else [counted_name(call)])
            for call in self.begun
        )

    def begin_exec(self, queued: list[str]) -> None:
        """Attach the names of the queued commands to ``EXEC``, to count them when it replies."""
        arguments = self.begun[-1] = _Exec(self.begun[-1])
        arguments.queued = queued

    def count_one(self, reply: Reply, context: CommandContext) -> None:
        """Count the next reply. Every unpipelined command calls this, so keep it cheap."""
        arguments = self.begun.popleft()
        self.answered_at = now = monotonic()
        seconds = now - context.started_at - context.idle_seconds
        counts = self._by_spelling.get(arguments[0])
        if counts is None or type(reply) in _ERRORS or seconds >= self._slow_log.threshold:
            self._count_each([arguments], [reply], seconds)
            return
        self._last_name = counts.name
        if reply is not QUEUED:
            counts.calls += 1
            counts.seconds += seconds
            if type(arguments) is _Exec and type(reply) is list:
                self._count_queued(arguments.queued, reply, seconds)

    def count(self, replies: list[Reply], context: CommandContext) -> None:
        """Count the next replies, whose commands were executed together."""
        count = len(replies)
        if count == 1:
            self.count_one(replies[0], context)
            return
        if count == len(self.begun):
            calls = list(self.begun)
            self.begun.clear()
        else:
            calls = [self.begun.popleft() for _ in replies]
        self.answered_at = now = monotonic()
        seconds = now - context.started_at
        spellings = [call[0] for call in calls]
        distinct = spellings[:1] if spellings.count(spellings[0]) == count else set(spellings)
        if (
            seconds >= self._slow_log.threshold
            or replies[-1] is QUEUED
            or not _ERRORS.isdisjoint(map(type, replies))
            or not _ORDINARY.issuperset(distinct)
        ):
            self._count_each(calls, replies, seconds)
            return
        for spelling in distinct:
            times = count if len(distinct) == 1 else spellings.count(spelling)
            counts = self._by_spelling[spelling]
            counts.calls += times
            counts.seconds += seconds * times / count
        self._last_name = self._by_spelling[spellings[-1]].name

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
                self._stats.count_calls((name,), share)
                executed.append((name, arguments, result))
        if seconds >= self._slow_log.threshold:
            self._log_slow(executed, seconds)

    def _count_error(self, name: str, arguments: Arguments, error: ReplyError) -> str | None:
        """Count an error reply, and return its code, such as ``WRONGTYPE``.

        Return None if the command was rejected before its execution.
        """
        code = self._stats.count_error(error)
        # Unauthenticated clients must not use up the limited number of names.
        if code == "NOAUTH" and name not in KNOWN_NAMES:
            name = self._last_name = UNKNOWN
        if is_rejected(arguments, error):
            self._stats.of(name).rejected += 1
            return None
        self._stats.of(name).failed += 1
        return code

    def _count_queued(self, names: list[str], replies: list[Reply], seconds: float) -> None:
        self._stats.count_calls(names, seconds)
        if not _ERRORS.isdisjoint(map(type, replies)):
            for name, reply in zip(names, replies, strict=False):
                if isinstance(reply, ReplyError):
                    self._stats.of(name).failed += 1
                    self._stats.count_error(reply)

    def _log_slow(self, calls: list[tuple[str, Arguments, str]], seconds: float) -> None:
        """Add the commands of a slow request to the slow log.

        Each distinct script gets one entry. If there is no script, each command name gets one
        entry.
        """
        scripts = {call[1][1]: call for call in calls if call[0].startswith("eval")}
        distinct = list(scripts.values()) or list({call[0]: call for call in calls}.values())
        client = self._address, self._labels.get(b"name", b"")
        for name, arguments, result in distinct:
            self._slow_log.add(name, arguments, seconds, client, result)
