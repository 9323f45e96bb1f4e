"""Finds the keys and pages that scripts will need, by running the scripts ahead in a child process.

A *miss* is a command that needs a round trip for data that was neither declared nor predicted.
After several misses in a row, the Lua process forks. The child continues the run without reading
from the cluster: it reports the data that each command lacks, and guesses the command's reply. Then
the parent continues from the same command, and fetches the reported data in bulk.

The parent never sees a guessed reply, and the child cannot reach the gateway. So whatever a script
does with wrong guesses, it only costs time.
"""

from bisect import bisect_left
from collections.abc import Callable
from typing import Any, Final, TypeAlias

import msgspec

from raftcache.client.raw import Operation
from raftcache.gateway.redis.commands.plans import Arguments
from raftcache.gateway.redis.resp.replies import Reply
from raftcache.gateway.redis.scripts.sandbox.prefetch.fetched import Lacking, NotFetchedError
from raftcache.gateway.redis.scripts.sandbox.scratch.scratch import Scratch

from .forks import Fork
from .guessed_replies import GuessedReplies

MISSES_MIN: Final = 8
"""This many misses in a row cost about as much as a fork, and start a reconnaissance run.

The number doubles after each reconnaissance run that has saved few round trips.
"""
MISS_DISTANCE_MAX: Final = 24
"""Misses are in a row if they are at most this many commands apart.

Running more commands twice would cost more than the round trip.
"""
FINDINGS_MAX: Final = 2_000
"""The child ends after this many commands that lacked data."""
IDLE_COMMANDS_MAX: Final = 100
"""The child also ends after this many commands without a new finding."""
CPU_SECONDS: Final = 0.05
FINDING_CPU_SECONDS: Final = 0.001
CPU_SECONDS_MAX: Final = 0.25
"""The child's processor time at first, the time that each finding adds, and the maximum."""

_Execute: TypeAlias = Callable[[Arguments], Any]
_encode: Final = msgspec.msgpack.Encoder().encode
_decode_finding: Final = msgspec.msgpack.Decoder(tuple[int, Lacking]).decode


class Reconnaissance:
    """Observes the commands of the scripts in one run, and starts reconnaissance runs."""

    def __init__(self, scratch: Scratch) -> None:
        self._scratch = scratch
        self._fetched = scratch.fetched
        self._guesses = GuessedReplies()
        self._child: _Child | None = None
        self._position = self._last_miss = 0
        """The numbers of the current command, and of the last command that was a miss."""
        self._misses_in_row = 0
        self._misses_needed = MISSES_MIN
        self._found_positions: list[int] | None = None
        """The numbers of the commands that lacked data in the last reconnaissance run."""

    @property
    def is_child(self) -> bool:
        """Whether this process is a reconnaissance run."""
        return self._child is not None

    def call(self, execute: _Execute, arguments: Arguments) -> Reply:
        """Return the reply to a command. In the child, the reply may be a guess."""
        self._position += 1
        if self._misses_in_row >= self._misses_needed:
            self._run_ahead()
        if self._child is not None:
            return self._child.call(execute, arguments, self._position)
        reply: Reply = execute(arguments)
        if self._misses_in_row or self._fetched.has_missed:
            self._observe(arguments, reply)
        return reply

    def _observe(self, arguments: Arguments, reply: Reply) -> None:
        """Count the misses in a row, and learn the replies between them."""
        if self._fetched.has_missed:
            self._fetched.has_missed = False
            self._misses_in_row += 1
            self._last_miss = self._position
        elif self._position - self._last_miss >= MISS_DISTANCE_MAX:
            self._misses_in_row = 0
        # Skip the last miss: a loop that empties a key must be guessed to end, not to begin.
        if 1 < self._misses_in_row < self._misses_needed and arguments:
            self._guesses.learn(arguments, reply)

    def run_operations(self, operations: list[Operation]) -> Any:
        """Return the results of a plain command beside scripts. The child may return None."""
        return self.call(lambda _: self._scratch.run(operations), [])

    def exit_if_child(self) -> None:
        """End the process if it is a reconnaissance run."""
        if self._child is not None:
            self._child.fork.exit()

    def _run_ahead(self) -> None:
        """Start a reconnaissance run. This returns in the child first, and then in the parent."""
        if self._was_in_vain():
            self._misses_needed *= 2
            self._guesses.prefers_values = not self._guesses.prefers_values
        else:
            self._misses_needed = MISSES_MIN
        self._misses_in_row = 0
        self._found_positions = []
        try:
            fork = Fork()
        except OSError:  # The script still works, with a round trip for each miss.
            return
        if fork.is_child:
            self._child = _Child(fork, self._guesses, self._position)
            self._fetched.is_offline = True
            return
        findings = list(map(_decode_finding, fork.reports()))
        self._found_positions = [position for position, _ in findings]
        self._scratch.expect([lacking for _, lacking in findings])

    def _was_in_vain(self) -> bool:
        """Return whether the last reconnaissance run has prevented few misses so far."""
        if self._found_positions is None:
            return False
        prevented = bisect_left(self._found_positions, self._position) - self._misses_in_row
        return prevented < max(MISSES_MIN, len(self._found_positions) // MISS_DISTANCE_MAX)


class _Child:
    """Executes the commands of a reconnaissance run, and ends the run at its limits."""

    def __init__(self, fork: Fork, guesses: GuessedReplies, position: int) -> None:
        self.fork = fork
        self._guesses = guesses
        self._findings: set[Lacking] = set()
        self._last_finding = position
        fork.limit_time(CPU_SECONDS)

    def call(self, execute: _Execute, arguments: Arguments, position: int) -> Reply:
        if len(self._findings) >= FINDINGS_MAX or position - self._last_finding > IDLE_COMMANDS_MAX:
            self.fork.exit()
        try:
            reply: Reply = execute(arguments)
        except NotFetchedError as error:
            if error.lacking is not None and error.lacking not in self._findings:
                self._report(error.lacking, position)
            reply = self._guesses.guess(arguments) if arguments else None
        return reply

    def _report(self, lacking: Lacking, position: int) -> None:
        self._findings.add(lacking)
        self._last_finding = position
        self.fork.report(_encode((position, lacking)))
        seconds = CPU_SECONDS + FINDING_CPU_SECONDS * len(self._findings)
        self.fork.limit_time(min(seconds, CPU_SECONDS_MAX))
