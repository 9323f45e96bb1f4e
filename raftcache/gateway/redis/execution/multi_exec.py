"""Executes ``EXEC``: atomically up to the limits of a transaction, and beyond them key by key."""

import asyncio
import contextlib
from functools import partial
from itertools import chain
from typing import Any, Final

from raftcache.client.raw import Operation
from raftcache.errors import OverQuota, RequestError, TooLarge
from raftcache.gateway.redis.backend.backend import REQUEST_BYTES_MIN
from raftcache.gateway.redis.backend.drain import withhold
from raftcache.gateway.redis.backend.reservations import Reservation
from raftcache.gateway.redis.chunking import atomic
from raftcache.gateway.redis.chunking.key_reads import SplitReads
from raftcache.gateway.redis.chunking.key_writes import (
    SPLIT_CAUSES,
    SplitTransaction,
    reply_with_ways_out,
)
from raftcache.gateway.redis.chunking.large_transactions import fits_one_request
from raftcache.gateway.redis.chunking.turns import ITEMS_PER_TURN, in_turns
from raftcache.gateway.redis.commands.databases import PREFIXES, Database
from raftcache.gateway.redis.commands.effects import (
    SMALL_OPERATIONS,
    carried_bytes,
    count_operations,
    keys_of,
    prefixes_of,
    work_of,
)
from raftcache.gateway.redis.commands.error_replies import reply_of
from raftcache.gateway.redis.commands.expiry import DELETE_IF_PAST, expire_if_late
from raftcache.gateway.redis.commands.plans import (
    Plan,
    answers_of,
    condition,
    constant,
    numbered,
    transaction,
)
from raftcache.gateway.redis.commands.pops import POPS
from raftcache.gateway.redis.commands.waits import Wait
from raftcache.gateway.redis.limits import (
    LARGE_COMMAND_BYTES,
    QUEUED_BYTES_MAX,
    TRANSACTION_BYTES_MAX,
    TRANSACTION_COMMANDS_MAX,
)
from raftcache.gateway.redis.resp.replies import NULL_ARRAY, OK, LimitError, Reply, ReplyError
from raftcache.gateway.redis.scripts.commands import ScriptCommand
from raftcache.limits import GROUP_OPS_MAX
from raftcache.store.collections.work import CHUNK_WORK

from .server.handlers import ServerPlan, script_command
from .session import QueuedSteps, discarded, transaction_exceeds
from .state import ClientState, Waiting

_SEARCHES: Final = frozenset({"linsert", "lrem"})
"""Several such commands may exceed what one request can search, however short they are."""
_POLLS: Final = frozenset({"xreadgroup", "xautoclaim"})
_CONSUMER_WRITES: Final = _POLLS | {"xack"}
"""Beside these writes, a poll may return fewer entries. Other writes might remove the rest."""
_DATABASE_POSITIONS: Final = {"select": 1, "move": 2, "copy": 4}
"""From this position on, a number among the arguments of the command names a database."""
_FIRST_COMMANDS: Final = 4
"""So many commands show what a transaction is for. Many connections may be examined at once."""
_WHEN_SPLIT: Final = (
    ". With that setting, a transaction without WATCH runs key by key if it only reads keys, or"
    " only sets, deletes and expires keys without conditions"
)


def begin_exec(client: ClientState) -> Plan | Waiting:
    """End the transaction of a connection, and return the work of ``EXEC``.

    Raises:
        ReplyError: The transaction is discarded.
    """
    session = client.session
    is_aborted, has_failed_watch = session.is_aborted, session.has_failed_watch
    execution = _Exec(client)
    client.meter.begin_exec(session.queued_names)
    client.link.on_exec(session.queue_bytes)
    session.end_transaction()
    if is_aborted:
        raise ReplyError("EXECABORT Transaction discarded because of previous errors.")
    return constant(NULL_ARRAY) if has_failed_watch else execution.begin()


def first_queued_operations(client: ClientState) -> list[Operation]:
    """Return the operations with which the open transaction of a connection would begin."""
    session = client.session
    try:
        steps, _ = _steps_of(
            session.queue[:_FIRST_COMMANDS], session.database, client, client.arrival_ms
        )
    except ReplyError:
        return []
    return [operation for step in steps if isinstance(step, Plan) for operation in step.operations]


class _Exec:
    """The execution of one transaction."""

    def __init__(self, client: ClientState) -> None:
        session = client.session
        self._client = client
        self._arrival_ms = client.arrival_ms
        self._backend = client.gateway.backend
        self._queue = session.queue
        self._size = session.queue_bytes
        self._watch_tokens = session.watch_tokens
        self._conditions = [
            condition(key, "mark", token) for key, token in session.watch_tokens.items()
        ]
        self._has_scripts = False
        writes = set()
        self._search_count = 0
        for step in self._queue:
            if isinstance(step, Plan):
                if step.writes:
                    writes.add("config")
                continue
            row = step[0]
            self._has_scripts = self._has_scripts or row.is_for_scripts
            if row.writes:
                writes.add(row.name)
            self._search_count += row.name in _SEARCHES
        self._writes = bool(writes)
        self._has_pops = not writes.isdisjoint(POPS)
        self._is_consumer = writes <= _CONSUMER_WRITES and not writes.isdisjoint(_POLLS)
        self._may_be_idle = self._is_consumer and writes <= _POLLS
        self._may_split = session.may_split
        self._first_database = self._last_database = session.database

    def begin(self) -> Plan | Waiting:
        """Return a plan if the transaction can share a request, and otherwise a coroutine."""
        client = self._client
        if self._has_pops and self._backend.drain.withholds(client.link.caller):
            return withhold()
        if self._writes or self._has_scripts:
            client.link.protect_reply()
        tokens = self._watch_tokens
        wait = client.gateway.waiters.needs_serving(tokens) if tokens else None
        if wait is None and not self._may_be_idle and (plan := self._small_plan()) is not None:
            return plan
        return self._run(wait)

    def _small_plan(self) -> Plan | None:
        """Return the plan if it fits into a request, and selects no other database."""
        request_bytes = self._backend.request_bytes
        if self._has_scripts or self._size > request_bytes or len(self._queue) > SMALL_OPERATIONS:
            return None
        steps, database = _steps_of(
            self._queue, self._first_database, self._client, self._arrival_ms
        )
        plans: list[Any] = steps
        plan = transaction(self._conditions, plans)
        [group] = plan.operations
        if (
            database is not self._first_database
            or self._search_count > 1
            or ServerPlan in map(type, plans)
            or count_operations(plan.operations) > SMALL_OPERATIONS
            or (self._size > REQUEST_BYTES_MIN and work_of(group) > CHUNK_WORK)
        ):
            return None
        return Plan(plan.operations, plan.reply, fallback=partial(self._run, is_large=True))

    async def _run(self, wait: Wait | None = None, *, is_large: bool = False) -> Reply:
        """Execute the transaction. Its ``SELECT`` takes effect only if it runs."""
        client, backend = self._client, self._backend
        if wait is not None:
            await backend.quorum.retry(wait, client.context)
        is_counted = self._size > LARGE_COMMAND_BYTES
        with client.gateway.running_memory.reserve(self._size if is_counted else 0):
            try:
                if self._has_scripts:
                    self._check_limits()
                    steps = await self._plan_all()
                    scripts = client.gateway.scripts
                    reply = await scripts.run_all(steps, self._conditions, client.context)
                elif (idle_reply := await self._idle_reply()) is not None:
                    reply = idle_reply
                else:
                    is_large = is_large or is_counted or self._search_count > SMALL_OPERATIONS
                    reply = await self._execute_or_split(is_large=is_large)
            except RequestError as error:
                return reply_of(error, writes=self._writes)
        # A later SELECT of the pipeline may have run, but only if the transaction has none.
        if isinstance(reply, list) and self._last_database is not self._first_database:
            client.session.database = self._last_database
        return reply

    async def _idle_reply(self) -> Reply | None:
        """Return the reply if the only writes are polls, and they would change nothing."""
        if not self._may_be_idle or len(self._queue) > GROUP_OPS_MAX:
            return None
        client = self._client
        plans: list[Any] = await self._plan_all()
        whole = transaction(self._conditions, plans)
        polls = client.gateway.waiters.polls
        return await polls.idle_transaction_reply(whole, client.context, client.link)

    async def _execute_or_split(self, *, is_large: bool) -> Reply:
        prefixes = _selected_prefixes(self._queue, self._first_database) if self._writes else ()
        with self._backend.reservations.reserve({}, self._client.context, prefixes) as reservation:
            try:
                return await self._execute(reservation, is_large=is_large)
            except SPLIT_CAUSES as error:
                refusal = error.with_traceback(None)  # The traceback keeps all plans in memory.
            # What prevents large transactions, such as a full disk, must not prevent reading.
            is_unavailable = isinstance(refusal, atomic.NO_TRANSACTIONS)
            may_split = self._may_split or (is_unavailable and not self._writes)
            if may_split and (reply := await self._split(reservation, refusal)) is not None:
                self._client.gateway.counters.split_transactions += 1
                return reply
        if self._may_split and isinstance(refusal, OverQuota):
            return reply_of(refusal, writes=True)
        return reply_with_ways_out(refusal, _WHEN_SPLIT)

    async def _execute(self, reservation: Reservation, *, is_large: bool) -> Reply:
        """Execute the transaction atomically."""
        self._check_limits()
        if len(self._queue) > GROUP_OPS_MAX:  # Waiting plans would take much more memory.
            await self._backend.wait_for_databases(reservation.prefixes, self._client.context)
        plans: list[Any] = await self._plan_all()
        whole = transaction(self._conditions, plans)
        operations = whole.operations
        is_one_write = self._writes and not is_large and fits_one_request(operations)
        if is_one_write and not prefixes_of(operations):
            reservation.replace(dict.fromkeys(keys_of(operations)))  # Other keys need not wait.
        context, link = self._client.context, self._client.link
        if self._is_consumer:
            polls = self._client.gateway.waiters.polls
            [group] = await polls.write_transaction(whole, context, link)
        else:
            [group] = await atomic.execute(
                self._backend, operations, context, link.caller, is_large=is_large
            )
        if not group.get("succeeded"):
            return whole.answer([group])
        results = iter(group["results"])
        replies: list[Reply] = []
        async for some in in_turns(plans):
            replies += answers_of(some, results)
        return replies

    def _check_limits(self) -> None:
        """Raise ``TooLarge`` if the queued commands are too many or too long to be atomic."""
        if len(self._queue) > TRANSACTION_COMMANDS_MAX:
            raise TooLarge(transaction_exceeds(f"{TRANSACTION_COMMANDS_MAX} commands"))
        if self._size > TRANSACTION_BYTES_MAX:
            commands = (step[1] for step in self._queue if not isinstance(step, Plan))
            if carried_bytes(chain.from_iterable(commands)) > TRANSACTION_BYTES_MAX:
                raise TooLarge(transaction_exceeds(f"{TRANSACTION_BYTES_MAX >> 20} MiB"))

    async def _plan_all(self) -> list[Plan | ScriptCommand]:
        steps: list[Plan | ScriptCommand] = []
        self._last_database = self._first_database
        async for some in in_turns(self._queue):
            more, self._last_database = _steps_of(
                some, self._last_database, self._client, self._arrival_ms
            )
            steps += more
        return steps

    async def _split(self, reservation: Reservation, refusal: RequestError) -> Reply | None:
        """Execute the transaction key by key. Return None if a command does not allow that."""
        backend, context = self._backend, self._client.context
        if self._watch_tokens:
            return None
        if self._writes:
            writes = SplitTransaction()
            if await self._collect(writes) and writes.may_succeed_after(refusal):
                return await writes.run(backend, reservation, context)
        elif await self._collect(reads := SplitReads(QUEUED_BYTES_MAX)):
            return await reads.run(backend, context)
        return None

    async def _collect(self, split: SplitTransaction | SplitReads) -> bool:
        """Move the queued commands to ``split``, and return whether it has accepted all."""
        queue, database = self._queue, self._first_database
        while queue:
            steps, database = _steps_of(
                queue[:ITEMS_PER_TURN], database, self._client, self._arrival_ms
            )
            del queue[:ITEMS_PER_TURN]
            for step in steps:
                if not (isinstance(step, Plan) and await split.add(step)):
                    return False
            await asyncio.sleep(0)  # Other connections have their turn.
        self._last_database = database
        return True


def _selected_prefixes(queue: QueuedSteps, first: Database) -> tuple[bytes, ...]:
    """Return the prefixes of a transaction's databases, without the cost of planning it."""
    prefixes = {first.prefix}
    for command, arguments in (step for step in queue if not isinstance(step, Plan)):
        if command.name == "flushall":
            return tuple(PREFIXES)
        if position := _DATABASE_POSITIONS.get(command.name):
            for number in filter(bytes.isdigit, arguments[position:]):
                with contextlib.suppress(ReplyError):
                    prefixes.add(numbered(first, number).prefix)
    return tuple(prefixes)


def _steps_of(
    queue: QueuedSteps, database: Database, client: ClientState, arrival_ms: int
) -> tuple[list[Plan | ScriptCommand], Database]:
    """Return the plans and scripts of a transaction, and the database at its end."""
    plans: list[Plan | ScriptCommand] = []
    for step in queue:
        if isinstance(step, Plan):
            plans.append(step)
            continue
        command, arguments = step
        if command.is_for_scripts:
            plans.append(script_command(client, command, database, arguments, arrival_ms))
            continue
        try:
            if command.name == "select":
                database = numbered(database, arguments[1])
            plan = constant(OK) if command.plan is None else command.plan(database, arguments)
            if command.name in DELETE_IF_PAST:
                expire_if_late(plan, arrival_ms)
            elif command.name in POPS:
                plan = client.gateway.backend.drain.observed(command.name, plan)
            plans.append(plan)
        except LimitError as error:
            raise discarded(error) from None
        except ReplyError as error:
            plans.append(constant(error))
    return plans, database
