"""The selected database, the watched keys and the queued transaction of one connection."""

import contextlib
from dataclasses import dataclass
from typing import Final, NamedTuple, TypeAlias

from raftcache.errors import with_outcome
from raftcache.gateway.redis.commands.call_counts import counted_name
from raftcache.gateway.redis.commands.command import Command
from raftcache.gateway.redis.commands.databases import Database
from raftcache.gateway.redis.commands.plans import Arguments, Plan, numbered
from raftcache.gateway.redis.limits import QUEUED_BYTES_MAX
from raftcache.gateway.redis.resp.replies import ReplyError

from .running_memory import command_bytes

QueuedSteps: TypeAlias = list[tuple[Command, Arguments] | Plan]

_POINTER_BYTES: Final = 8


@dataclass(slots=True)
class QueueTotals:
    """The commands that a transaction has accepted, as Redis counts them for ``CLIENT LIST``."""

    commands: int = 0
    memory_bytes: int = 0


class QueuePosition(NamedTuple):
    """The transaction of a queued command, and the database that is selected when it runs."""

    totals: QueueTotals
    database: Database


class Session:
    """A connection's selected database, watched keys and commands queued after ``MULTI``.

    With ``may_split``, a transaction that is too large to be atomic may run key by key.
    """

    def __init__(self, first_database: Database, *, may_split: bool) -> None:
        self._first_database = first_database
        self.may_split = may_split
        self.queue_end: QueuePosition | None = None
        """The position of the next command, or None outside a transaction."""
        self.running: QueuePosition | None = None
        """Set while ``EXEC`` runs a command about the connection or the server."""
        self.reset()

    def reset(self) -> None:
        """Return to the state of a new connection."""
        self.database = self._first_database
        self.has_shown_library = False
        self.end_transaction()

    @property
    def is_for_jobs(self) -> bool:
        """Whether the connection uses a job database, or a command has shown a job library."""
        return self.has_shown_library or self.database.is_job_database

    def begin_transaction(self) -> None:
        """Queue the following commands."""
        self.in_multi = True
        self.queue_end = QueuePosition(QueueTotals(), self.database)

    def end_transaction(self) -> None:
        """Forget the queued commands and the watched keys."""
        self.in_multi = False
        self.is_aborted = False
        self.queue: QueuedSteps = []
        self.queued_names: list[str] = []
        self.queue_bytes = 0
        self.queue_end = None
        self.unwatch()

    def unwatch(self) -> None:
        """Forget the watched keys."""
        self.watch_tokens: dict[bytes, int] = {}
        self.watch_tokens_bytes = 0
        self.has_failed_watch = False

    @property
    def buffered_bytes(self) -> int:
        """The memory of the queued commands and the watched keys."""
        return self.queue_bytes + self.watch_tokens_bytes

    def refuse(self, arguments: Arguments, error: ReplyError) -> ReplyError:
        """Abort the open transaction because a command was refused, and return the error reply."""
        if arguments[0].upper() != b"EXEC":
            self.abort()
            return error
        self.end_transaction()
        return discarded(error)

    def abort(self) -> None:
        """Abort the open transaction, if any, because a command was refused."""
        self.is_aborted = self.in_multi
        self.queue, self.queued_names, self.queue_bytes = [], [], 0

    def enqueue(self, step: Command | Plan, arguments: Arguments) -> None:
        """Keep a command for ``EXEC``.

        Raises:
            ReplyError: The transaction has become too large.
        """
        if self.is_aborted:
            return
        self.queue.append(step if isinstance(step, Plan) else (step, arguments))
        self._count(arguments)
        further_keys = 0
        if isinstance(step, Command) and step.last_key < 0:
            further_keys = (len(arguments) - 2) // step.step
        self.queue_bytes += command_bytes(arguments, further_keys)
        if self.queue_bytes > QUEUED_BYTES_MAX:
            self.abort()
            raise ReplyError(
                f"ERR {transaction_exceeds(f'{QUEUED_BYTES_MAX >> 20} MiB of memory')}"
            )

    def _count(self, arguments: Arguments) -> None:
        assert self.queue_end is not None, "commands are queued only in a transaction"
        totals, database = self.queue_end
        totals.commands += 1
        totals.memory_bytes += sum(map(len, arguments)) + _POINTER_BYTES * len(arguments)
        self.queued_names.append(name := counted_name(arguments))
        if name == "select":
            with contextlib.suppress(ReplyError):
                self.queue_end = QueuePosition(totals, numbered(database, arguments[1]))


def discarded(error: ReplyError) -> ReplyError:
    """Return the reply of ``EXEC`` for a transaction that an error has discarded."""
    reason = error.text.removeprefix(b"ERR ")
    return ReplyError(b"EXECABORT Transaction discarded because of: " + reason)


def transaction_exceeds(limit: str) -> str:
    """Return the message for a transaction that exceeds a limit."""
    advice = "send fewer commands in each, or a pipeline without MULTI"
    return with_outcome(f"the transaction exceeds {limit}: {advice}", "no")
