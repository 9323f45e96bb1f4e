"""The deadline of a command, which accompanies each of its requests.

A command in a cache database fails when its deadline passes. A command in a job database waits
through an outage instead, for as long as its client stays connected (``quorum``).
"""

from collections.abc import Sequence
from time import monotonic
from typing import Final

from raftcache.gateway.redis.jobs.callers import Caller, Callers

EXTENSIONS_MAX: Final = 2
"""How many times a command that waits through outages may extend its deadline while the cluster
has a quorum."""


class Deadline:
    """How long a command waits for the cluster. ``seconds`` is the timeout of each request.

    The command waits through an outage while one of its ``callers`` is connected. Commands in cache
    databases and background work have no callers.
    """

    __slots__ = (
        "callers",
        "expires_at",
        "extensions",
        "idle_seconds",
        "is_divisible",
        "is_shared",
        "seconds",
        "sender",
        "started_at",
        "waits_for_locks_until",
        "waits_for_memory",
    )

    def __init__(self, seconds: float, callers: Callers = ()) -> None:
        self.seconds = seconds
        self.callers = callers
        self.sender: Caller | None = None
        """The client that sent the command, in any kind of database.

        It is reset to None once a reservation makes later writes wait for this command.
        """
        self.extensions = 0
        self.idle_seconds = 0.0
        """How long a blocking command has waited for data. Its reported duration excludes this."""
        self.is_divisible = False
        """Whether the request has several commands, which are sent singly if it is refused."""
        self.is_shared = False
        self.waits_for_locks_until: float | None = None
        """After this time, a write that a lock or a reservation delays gets ``MustWaitError``."""
        self.waits_for_memory = True
        """Whether a worker's write is retried until it fits. A consumer first asks for less."""
        self.started_at = now = monotonic()
        self.expires_at = now + seconds

    @classmethod
    def shared(cls, deadlines: Sequence["Deadline"]) -> "Deadline":
        """Return the deadline of a request for several commands: the first command's deadline."""
        callers = tuple([caller for deadline in deadlines for caller in deadline.callers])
        shared = cls(deadlines[0].seconds, callers)
        shared.expires_at = deadlines[0].expires_at
        shared.is_divisible = len(deadlines) > 1 or deadlines[0].is_divisible
        shared.is_shared = True
        return shared

    @property
    def waits_through_outage(self) -> bool:
        """Whether a client still waits for the command, however long an outage lasts."""
        return not all(caller.departure.done() for caller in self.callers)

    @property
    def holds_up_others(self) -> bool:
        """Whether other commands wait for this write, so it must not wait for a lock or memory."""
        return self.waits_for_locks_until == 0

    @property
    def is_abandoned(self) -> bool:
        """Whether the clients of the command have stopped waiting for its reply.

        In a cache database, a command that has reserved its keys never counts as abandoned.
        """
        if self.sender is not None:
            return self.sender.has_given_up
        return bool(self.callers) and all(caller.has_given_up for caller in self.callers)

    @property
    def seconds_left(self) -> float:
        """The remaining time of the current request."""
        return self.expires_at - monotonic()

    @property
    def seconds_with_extensions(self) -> float:
        """The time for work that can't be retried, such as the run of a script."""
        return self.seconds * (1 + EXTENSIONS_MAX if self.callers else 1)

    def renew(self) -> None:
        """Restart the timeout of the current request."""
        self.expires_at = monotonic() + self.seconds

    def begin_request(self) -> None:
        """Restart the timeout and the count of extensions for the command's next request."""
        self.extensions = 0
        self.renew()

    def extend(self, *, timed_out: bool, had_outage: bool) -> bool:
        """Renew the deadline after a failed request; return False if the command must end.

        A request may time out although there is a quorum, for example on a full disk. Other
        requests wait behind it, so it gets only a few extensions.
        """
        self.extensions = 0 if had_outage else self.extensions + timed_out
        self.renew()
        return self.waits_through_outage and self.extensions <= EXTENSIONS_MAX
