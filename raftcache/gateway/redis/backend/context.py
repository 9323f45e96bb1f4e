"""What accompanies each request of a command: its clients, its deadline and its wait policy."""

from collections.abc import Sequence
from time import monotonic
from typing import Final

import msgspec

from raftcache.gateway.redis.jobs.callers import Caller, Callers

from .deadline import EXTENSIONS_MAX, Deadline


class WaitPolicy(msgspec.Struct, frozen=True):
    """What a command may wait for beyond its deadline."""

    for_quorum: bool
    """Whether the command waits through an outage, for as long as a caller stays connected."""
    for_space: bool = True
    """Whether a worker's write waits for memory and disk space. Otherwise the write fails."""
    for_locks_until: float | None = None
    """After this time, a write that a lock or a reservation delays gets ``MustWaitError``."""

    def without_blocking_others(self) -> "WaitPolicy":
        """Return the policy for a write behind which other commands queue."""
        return WaitPolicy(self.for_quorum, for_space=False, for_locks_until=0)


_CACHE_POLICY: Final = WaitPolicy(for_quorum=False)
_JOB_POLICY: Final = WaitPolicy(for_quorum=True)


class CommandContext:
    """The state of a running command, or of several commands that share a request."""

    def __init__(self, seconds: float, callers: Callers = (), sender: Caller | None = None) -> None:
        self.started_at = now = monotonic()
        self.deadline = Deadline(seconds, now + seconds)
        self.waits = _JOB_POLICY if callers else _CACHE_POLICY
        self.callers = callers
        """The clients of a job library or a job database. Empty for all other commands."""
        self.sender = sender
        """The client in any kind of database. None once the command has reserved its keys."""
        self.idle_seconds = 0.0
        """How long a blocking command has waited for data. Its reported duration excludes this."""
        self.is_divisible = False
        """Whether the request has several commands, which are sent singly after a refusal."""
        self.is_shared = False
        """Whether :meth:`shared` has made this context. Its commands wait for space singly."""

    @classmethod
    def shared(cls, contexts: Sequence["CommandContext"]) -> "CommandContext":
        """Return the context of a request for several commands, with the first deadline."""
        callers = tuple([caller for context in contexts for caller in context.callers])
        shared = cls(contexts[0].deadline.seconds, callers)
        shared.deadline.expires_at = contexts[0].deadline.expires_at
        shared.is_divisible = len(contexts) > 1 or contexts[0].is_divisible
        shared.is_shared = True
        return shared

    @property
    def waits_through_outage(self) -> bool:
        """Whether a client still waits for the command, however long an outage lasts."""
        return self.waits.for_quorum and not all(caller.departure.done() for caller in self.callers)

    @property
    def is_abandoned(self) -> bool:
        """Whether the clients of the command have stopped waiting for its reply.

        In a cache database, a command that has reserved its keys never counts as abandoned.
        """
        if self.sender is not None:
            return self.sender.has_given_up
        return bool(self.callers) and all(caller.has_given_up for caller in self.callers)

    @property
    def seconds_with_extensions(self) -> float:
        """The time for work that can't be retried, such as the run of a script."""
        return self.deadline.seconds * (1 + EXTENSIONS_MAX if self.waits.for_quorum else 1)

    def extend(self, *, timed_out: bool, had_outage: bool) -> bool:
        """Renew the deadline after a failed request; return False if the command must end."""
        is_extended = self.deadline.extend(timed_out=timed_out, had_outage=had_outage)
        return is_extended and self.waits_through_outage
