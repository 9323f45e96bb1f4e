"""Runs one script, or one ``EXEC`` with scripts, in a large transaction.

The transaction shows its databases at one point in time, so the commit needs no conditions. It
locks them only if the script writes. At its end, the Lua process sends the writes and the replies
in chunks, between which the gateway serves other connections.
"""

from collections.abc import Callable
from functools import partial
from time import monotonic
from typing import TypeAlias

from raftcache.client.raw import Operation, Result, error_of
from raftcache.errors import InternalError
from raftcache.gateway.redis.backend.backend import Backend
from raftcache.gateway.redis.backend.drain import withheld
from raftcache.gateway.redis.chunking import large_transactions
from raftcache.gateway.redis.chunking.large_transactions import LargeTransaction
from raftcache.gateway.redis.chunking.turns import in_turns
from raftcache.gateway.redis.commands.effects import databases_named
from raftcache.gateway.redis.resp.replies import Reply

from .checks import check_changes, check_written_keys
from .group_runs import error_of_failure, stopped_reply
from .messages import (
    Answer,
    Changes,
    Ending,
    Escalated,
    Failed,
    Finished,
    Mode,
    Progress,
    Replies,
    Request,
    Run,
    Stopped,
    Write,
    restore_actions,
)
from .steps import Responder, Step, sources_of, writable_keys
from .transactions import ScriptTransaction, admit_pop
from .workers import StoppedError

NewResponder: TypeAlias = Callable[[LargeTransaction], Responder]


class LargeRun:
    """Reruns a transaction until it has all the databases and locks that it needs."""

    def __init__(
        self, backend: Backend, new_responder: NewResponder, script: ScriptTransaction
    ) -> None:
        self._backend = backend
        self._new_responder = new_responder
        self._script = script
        self._databases = databases_named(condition["key"] for condition in script.conditions)
        self._writes = False
        self._overdue_at = monotonic() + script.context.seconds_with_extensions
        """After this time, even a read-only script ends if its client has disconnected."""
        self._writable: set[bytes] | None = set()
        self._replies: list[Reply] = []

    async def run(self, needs: Escalated) -> list[Reply] | None:
        """Return the replies, or None if a key under the client's ``WATCH`` has changed.

        Raises:
            RequestError: The transaction has failed.
            ReplyError: The script was stopped, or its client has left.
        """
        script = self._script
        await self._inspect_steps()
        self._extend(needs)
        while True:
            if self._writes:  # From here on, a reservation keeps later writes behind it.
                script.check_client()
            try:
                outcome = await large_transactions.run(
                    self._backend,
                    self._databases,
                    script.context,
                    self._attempt,
                    writes=self._writes,
                )
            except StoppedError as error:
                raise stopped_reply(script, error) from None
            if not isinstance(outcome, Escalated):
                return outcome
            if not self._extend(outcome):
                raise InternalError("a Lua process has asked for locks in vain", applied="no")

    async def _inspect_steps(self) -> None:
        async for steps in in_turns(self._script.steps):
            for step in steps:
                self._databases |= step.databases
            self._writes = self._writes or any(step.is_plain_write for step in steps)
            if self._writable is not None and (keys := writable_keys(steps)) is not None:
                self._writable |= keys
            else:
                self._writable = None

    def _extend(self, needs: Escalated) -> bool:
        """Add the databases and locks that a run has requested. Return whether any were new."""
        before = len(self._databases), self._writes
        self._databases.update(needs.databases)
        self._writes = (self._writes or needs.writes) and self._script.rights.may_write
        return (len(self._databases), self._writes) != before

    async def _attempt(self, transaction: LargeTransaction) -> list[Reply] | Escalated | None:
        if conditions := self._script.conditions:
            guard: Operation = {"op": "group", "compare": conditions, "do": []}
            if not (await _execute(transaction, [guard]))[0]["succeeded"]:
                return None
        self._replies = []
        responder = self._new_responder(transaction)
        ending = await self._call_worker(transaction, responder)
        if responder.failure is not None:
            raise responder.failure
        if isinstance(ending, Stopped):
            raise StoppedError(ending.reason)
        if isinstance(ending, Failed):
            raise error_of_failure(ending)
        if not isinstance(ending, Finished):
            return ending
        if len(self._replies) != len(self._script.steps):
            raise InternalError("a Lua process has not sent all replies", applied="no")
        if ending.calls.has_popped and not admit_pop(self._backend, [self._script]):
            raise withheld()
        responder.keep_cursors(ending)
        responder.count_calls(ending)
        return self._replies

    async def _call_worker(self, transaction: LargeTransaction, responder: Responder) -> Ending:
        steps, rights = self._script.steps, self._script.rights
        run = Run([[]], {}, [], [], [], self._backend.value_bytes, rights.role_writes)
        run.mode = Mode.LOCKED if self._writes else Mode.SNAPSHOT
        run.databases, run.unix_ms = list(self._databases), transaction.unix_ms
        async for some in in_turns(steps):
            run.transactions[0] += [step.task for step in some]
            run.expected += {key: None for step in some for key in step.keys}
            run.sources |= sources_of(some)
        async with rights.workers.take() as worker:
            worker.progress[Progress.LIMIT] = 1
            respond = partial(self._respond, transaction, responder, worker.progress)
            return await worker.call(run, respond)

    async def _respond(
        self,
        transaction: LargeTransaction,
        responder: Responder,
        progress: memoryview,
        request: Request,
    ) -> Answer:
        if self._writes or monotonic() > self._overdue_at:
            self._script.check_client()
        steps = self._script.steps
        if isinstance(request, Write):
            await self._stage(transaction, request.operations)
        elif isinstance(request, Replies):
            start = len(self._replies)
            answered = steps[start : start + len(request.replies)]
            self._replies += map(Step.reply_to, answered, request.replies)
        else:
            return await responder.respond(request, steps[progress[Progress.TASK]])
        return Answer()

    async def _stage(self, transaction: LargeTransaction, writes: list[Operation]) -> None:
        changes = Changes(writes)
        check_changes(changes, may_write=self._writes)
        check_written_keys(changes, self._writable)
        restore_actions(writes)
        self._backend.job_writes.note_workers(self._script.context.callers, writes)
        transaction.recipient = self._script.caller  # The script may return what it removes.
        await _execute(transaction, writes)


async def _execute(transaction: LargeTransaction, operations: list[Operation]) -> list[Result]:
    """Return the results of operations, none of which may fail."""
    results = await transaction.execute(operations)
    for result in results:
        if not result["ok"]:
            raise error_of(result)
    return results
