"""Executes ``EXEC``: in one request, in a Lua process if it has scripts, or else in chunks."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from ....errors import RequestError, TooLarge
from ..chunking import element_writes
from ..chunking.key_reads import SplitReads, reads_keys
from ..chunking.key_writes import SplitTransaction
from ..cluster.backend import OPERATIONS_MAX
from ..cluster.reservations import Reservation
from ..commands.databases import Database
from ..commands.effects import SMALL_OPERATIONS, count_operations, is_truncated
from ..commands.error_replies import reply_of
from ..commands.plans import Plan, condition, constant, numbered, transaction
from ..commands.waits import Wait
from ..limits import SPLIT_BYTES_MAX, TRANSACTION_BYTES_MAX
from ..resp.replies import NULL_ARRAY, OK, LimitError, Reply, ReplyError
from ..scripts.commands import ScriptCommand
from .server.handlers import ServerPlan, script_command
from .session import WHEN_SPLIT, QueuedSteps, discarded, transaction_exceeds
from .state import ClientState, Waiting

_REQUEST_BYTES_MIN: Final = 4_096


def begin_exec(client: ClientState) -> Plan | Waiting:
    """End the transaction of a connection, and return the work of ``EXEC``.

    Raises:
        ReplyError: The transaction is discarded.
    """
    session = client.session
    is_aborted, has_failed_watch = session.is_aborted, session.has_failed_watch
    execution = _Exec(client)
    session.end_transaction()
    if is_aborted:
        raise ReplyError("EXECABORT Transaction discarded because of previous errors.")
    return constant(NULL_ARRAY) if has_failed_watch else execution.begin()


class _Exec:
    """The execution of one transaction."""

    def __init__(self, client: ClientState) -> None:
        session = client.session
        self._client = client
        self._backend = client.gateway.backend
        self._queue = session.queue
        self._size = session.queue_bytes
        self._watch_tokens = session.watch_tokens
        self._may_split = session.may_split and not session.watch_tokens
        self._first_database = self._last_database = session.database

    def begin(self) -> Plan | Waiting:
        """Choose the way of execution."""
        client = self._client
        if self._size > TRANSACTION_BYTES_MAX + self._backend.value_bytes:
            return self._finish(self._split)
        steps, self._last_database = _steps_of(self._queue, self._first_database, client)
        conditions = [condition(key, "mark", token) for key, token in self._watch_tokens.items()]
        plans = [step for step in steps if isinstance(step, Plan)]
        element_writes.check_atomic(plans)
        if len(plans) < len(steps):
            client.link.protect_reply()
            scripts = client.gateway.scripts
            return self._finish(lambda: scripts.run_all(steps, conditions, client.deadline))
        plan = transaction(conditions, plans)
        if plan.writes:
            client.link.protect_reply()
        wait = client.gateway.waiters.needs_earlier_pops(self._watch_tokens) if conditions else None
        if self._may_split and all(map(reads_keys, plans)):
            if self._is_small(plan):
                return Plan(plan.operations, plan.reply, fallback=self._read_in_chunks)
            return self._finish(partial(self._read, plan))
        if wait is None and self._is_small(plan) and ServerPlan not in map(type, plans):
            return plan
        return self._finish(partial(self._execute, plan, wait))

    def _is_small(self, plan: Plan) -> bool:
        """Return whether the transaction fits into a request, and selects no other database."""
        # `limits.request` is never less than this.
        request_bytes = max(self._backend.value_bytes, _REQUEST_BYTES_MIN)
        return (
            self._size <= request_bytes
            and self._last_database is self._first_database
            and count_operations(plan.operations) <= SMALL_OPERATIONS
        )

    async def _finish(self, run: Callable[[], Awaitable[Reply]]) -> Reply:
        """Execute the transaction. Its ``SELECT`` takes effect only if it runs."""
        reply = await run()
        if isinstance(reply, list):
            self._client.session.database = self._last_database
        return reply

    async def _read(self, plan: Plan) -> Reply:
        """Read in one request if the results fit into its reply, and otherwise in chunks."""
        try:
            results = await self._backend.execute_large(plan.operations, self._client.deadline)
            if not is_truncated(results[0].get("results", results)):
                return plan.answer(results)
            del results  # They would take memory during the wait.
        except TooLarge:
            pass
        except RequestError as error:
            return reply_of(error, writes=False)
        return await self._read_in_chunks()

    async def _execute(self, plan: Plan, wait: Wait | None) -> Reply:
        """Execute the transaction in one request. If it is too large for that, try to split it."""
        backend, deadline = self._backend, self._client.deadline
        if wait is not None:
            await backend.quorum.retry(wait, deadline)
        keys = _written_keys(self._queue, self._first_database) if self._may_split else {}
        with backend.reservations.reserve(keys, deadline) as reservation:
            try:
                return plan.answer(await backend.execute_large(plan.operations, deadline))
            except TooLarge as error:
                reason = str(error)
            except RequestError as error:
                return reply_of(error, writes=plan.writes)
            if not self._may_split:
                return ReplyError(f"ERR {reason}. {WHEN_SPLIT}")
            return await self._write_in_chunks(reason, reservation)

    async def _split(self) -> Reply:
        """Execute a transaction that is certainly too large for one request."""
        reason = transaction_exceeds(TRANSACTION_BYTES_MAX)
        if not (keys := _written_keys(self._queue, self._first_database)):
            return await self._read_in_chunks(reason)
        with self._backend.reservations.reserve(keys, self._client.deadline) as reservation:
            return await self._write_in_chunks(reason, reservation)

    async def _write_in_chunks(self, reason: str, reservation: Reservation) -> Reply:
        split = SplitTransaction()
        with self._client.gateway.running_memory.reserve(self._size):
            await self._collect(split, reason)
            return await split.run(self._backend, reservation, self._client.deadline)

    async def _read_in_chunks(self, reason: str = "") -> Reply:
        deadline = self._client.deadline
        reads = SplitReads(SPLIT_BYTES_MAX)
        with self._client.gateway.running_memory.reserve(self._size):
            await self._collect(reads, reason)
            try:
                async with self._backend.large_read(deadline):
                    return await reads.run(self._backend, deadline)
            except RequestError as error:
                return reply_of(error, writes=False)

    async def _collect(self, split: SplitTransaction | SplitReads, reason: str) -> None:
        """Move the queued commands to ``split``. ``reason`` names the limit that they exceed.

        Raises:
            ReplyError: A command must not be chunked.
        """
        queue, database = self._queue, self._first_database
        while queue:
            steps, database = _steps_of(queue[:OPERATIONS_MAX], database, self._client)
            del queue[:OPERATIONS_MAX]
            for step in steps:
                if not (isinstance(step, Plan) and await split.add(step)):
                    raise ReplyError(f"ERR {reason}. {WHEN_SPLIT}")
            await asyncio.sleep(0)  # Other connections have their turn.
        self._last_database = database
        self._client.gateway.counters.split_transactions += 1


def _written_keys(queue: QueuedSteps, database: Database) -> dict[bytes, None]:
    """Return the keys that the writes of a transaction name. Making its plans takes much longer."""
    keys: dict[bytes, None] = {}
    for step in queue:
        if isinstance(step, Plan):
            continue
        command, arguments = step
        if command.name == "select":
            with contextlib.suppress(ReplyError):
                database = numbered(database, arguments[1])
        elif command.first_key and command.writes:
            with contextlib.suppress(ReplyError):
                keys.update((database.prefix + name, None) for name in command.keys_in(arguments))
    return keys


def _steps_of(
    queue: QueuedSteps, database: Database, client: ClientState
) -> tuple[list[Plan | ScriptCommand], Database]:
    """Return the plans and scripts of a transaction, and the database at its end."""
    plans: list[Plan | ScriptCommand] = []
    for step in queue:
        if isinstance(step, Plan):
            plans.append(step)
            continue
        command, arguments = step
        if command.is_for_scripts:
            plans.append(script_command(client, command, database, arguments))
            continue
        try:
            if command.name == "select":
                database = numbered(database, arguments[1])
            plans.append(
                constant(OK) if command.plan is None else command.plan(database, arguments)
            )
        except LimitError as error:
            raise discarded(error) from None
        except ReplyError as error:
            plans.append(constant(error))
    return plans, database
