"""The calls, errors and durations of a gateway's commands, in bounded memory."""

import re
from collections import Counter
from collections.abc import Sequence
from typing import Final

from raftcache.gateway.redis.commands.call_counts import (
    KNOWN_NAMES,
    SIMPLE_NAMES,
    UNKNOWN,
    CallCounts,
)
from raftcache.gateway.redis.limits import ERROR_CODES_MAX, UNKNOWN_NAMES_MAX
from raftcache.gateway.redis.resp.replies import ReplyError
from raftcache.metrics import CommandCounts

_ERROR_CODE: Final = re.compile(rb"[A-Z][A-Z0-9_]{0,31}(?= |\Z)")


class CommandStats:
    """The counts by the name of the command, and the number of error replies by their code."""

    def __init__(self) -> None:
        self.by_name = {name: CommandCounts(name) for name in KNOWN_NAMES}
        self.by_spelling = {word: self.by_name[name] for word, name in SIMPLE_NAMES.items()}
        self.errors: Counter[str] = Counter()

    def of(self, name: str) -> CommandCounts:
        """Return the counters of a command.

        Once ``UNKNOWN_NAMES_MAX`` unknown names are tracked, further names share one entry.
        """
        if name not in self.by_name:
            if len(self.by_name) >= len(KNOWN_NAMES) + UNKNOWN_NAMES_MAX:
                return self.by_name[UNKNOWN]
            self.by_name[name] = CommandCounts(name)
        return self.by_name[name]

    def used(self) -> list[CommandCounts]:
        """Return the counts of the commands that clients have sent, ordered by name."""
        used = [counts for counts in self.by_name.values() if counts.rejected or counts.calls]
        return sorted(used, key=lambda counts: counts.name)

    def count_calls(self, names: Sequence[str], seconds: float) -> None:
        """Count executed calls that have taken this long together."""
        for name in names:
            counts = self.by_name.get(name) or self.of(name)
            counts.calls += 1
            counts.seconds += seconds / len(names)

    def count_error(self, error: ReplyError) -> str:
        """Count an error reply, and return its code. Scripts can invent any number of codes."""
        found = _ERROR_CODE.match(error.text)
        code = found[0].decode() if found else "ERR"
        if code not in self.errors and len(self.errors) >= ERROR_CODES_MAX:
            code = "ERR"
        self.errors[code] += 1
        return code

    def count_script_calls(self, calls: CallCounts) -> None:
        """Add the commands that scripts have called."""
        for name, count in calls.succeeded.items():
            self.of(name).calls += count
        for name, count in calls.failed.items():
            self.of(name).calls += count
            self.of(name).failed += count
        for name, count in calls.rejected.items():
            self.of(name).rejected += count
