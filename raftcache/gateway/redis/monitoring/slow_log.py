"""Keeps the latest slow commands of a gateway, without passwords."""

import asyncio
import math
import time
from collections import defaultdict, deque
from itertools import chain
from operator import attrgetter
from typing import Final, NamedTuple

from raftcache.common.formats.inspect_replies import SLOW_MS
from raftcache.gateway.redis.commands.plans import Arguments
from raftcache.gateway.redis.commands.redaction import REDACTED, SHOWN_BYTES, mentions_credential
from raftcache.gateway.redis.commands.table import COMMANDS
from raftcache.gateway.redis.limits import SLOW_LOG_ENTRIES_MAX
from raftcache.gateway.redis.resp.replies import ReplyError

SLOW_SECONDS: Final = SLOW_MS / 1_000
SAMPLE_SECONDS: Final = 0.1
"""For this long after an entry, a full log takes only commands that are twice as slow. Under load
every command is slow, and logging them all would add to the load."""
ALWAYS_SECONDS: Final = 0.25
"""A command that takes this long is logged in any case."""
SHOWN_ARGUMENTS: Final = 32


class SlowEntry(NamedTuple):
    """A slow command. ``result`` is ``ok``, or the code of its error."""

    id: int
    ended_at: float
    """The Unix time at which the command ended."""
    seconds: float
    name: str
    arguments: Arguments
    key: bytes | None
    size_bytes: int
    address: str
    client_name: bytes
    result: str


class SlowLog:
    """The slow commands by kind, which is their name and the order of magnitude of their duration.

    A full log drops the oldest entry of the most frequent kind. As a result, a burst of writes that
    waited for the disk does not displace a single script that took seconds.
    """

    def __init__(self) -> None:
        self.version = 0
        """A counter that increases with each change of the slow log."""
        self._by_kind: defaultdict[tuple[str, int], deque[SlowEntry]] = defaultdict(deque)
        self._count = 0
        self.threshold = SLOW_SECONDS
        """The current minimum duration, in seconds, for a command to be logged."""

    def add(
        self,
        name: str,
        arguments: Arguments,
        seconds: float,
        client: tuple[str, bytes],
        result: str,
    ) -> None:
        """Add a call that was not rejected, with the address and the name of its client."""
        if self._count == SLOW_LOG_ENTRIES_MAX:
            self._drop_one()
            self._raise_threshold(seconds)
        keys = _keys_in(arguments)
        call = (
            _shown(arguments, len(keys)),
            keys[0][:SHOWN_BYTES] if keys else None,
            sum(map(len, arguments)),
        )
        entry = SlowEntry(self.version, time.time(), seconds, name, *call, *client, result)
        self._by_kind[name, math.floor(math.log10(seconds))].append(entry)
        self._count += 1
        self.version += 1

    def entries(self) -> list[SlowEntry]:
        """Return all entries, the newest first."""
        return sorted(chain(*self._by_kind.values()), key=attrgetter("id"), reverse=True)

    def clear(self) -> None:
        """Remove all entries."""
        self._by_kind.clear()
        self._count = 0
        self._reset_threshold()
        self.version += 1

    def _raise_threshold(self, seconds: float) -> None:
        if self.threshold == SLOW_SECONDS:
            asyncio.get_running_loop().call_later(SAMPLE_SECONDS, self._reset_threshold)
        self.threshold = min(2 * seconds, ALWAYS_SECONDS)

    def _reset_threshold(self) -> None:
        self.threshold = SLOW_SECONDS

    def _drop_one(self) -> None:
        max(self._by_kind.values(), key=len).popleft()
        self._count -= 1


def _keys_in(arguments: Arguments) -> Arguments:
    try:
        return COMMANDS[arguments[0].upper()].keys_in(arguments)
    except ReplyError:
        return []


def _shown(arguments: Arguments, key_count: int) -> Arguments:
    """Return the arguments of an entry, which are shortened as in Redis."""
    first = arguments if len(arguments) <= SHOWN_ARGUMENTS else arguments[: SHOWN_ARGUMENTS - 1]
    shown = list(map(_shortened, first[: _count_harmless(first, key_count)]))
    shown += [REDACTED] * (len(first) - len(shown))
    if len(first) < len(arguments):
        shown.append(b"... (%d more arguments)" % (len(arguments) - len(first)))
    return shown


def _count_harmless(arguments: Arguments, key_count: int) -> int:
    """Return how many arguments precede the first that may be a password."""
    command = COMMANDS[arguments[0].upper()]
    if not command.uses_data:
        return 2 if command.subcommands else 1
    if command.name.startswith("eval"):  # The script may pass ARGV to any command.
        arguments = arguments[: 3 + key_count]
    for position, argument in enumerate(arguments):
        if mentions_credential(argument):
            return position + (position == command.first_key)
    return len(arguments)


def _shortened(argument: bytes) -> bytes:
    more = len(argument) - SHOWN_BYTES
    return argument if more <= 0 else b"%b... (%d more bytes)" % (argument[:SHOWN_BYTES], more)
