"""Checks a command by its row of the table, and turns it into work.

Every command comes this way: from a connection (:func:`begin`), from the queue of a transaction
(:func:`plan_at_exec`), or from a script (:func:`command_in_script`).
"""

from collections.abc import Coroutine
from functools import partial
from typing import Any, Final, Protocol, TypeAlias, TypeVar

from msgspec.structs import replace

from ...access.roles import Role
from ..replies import OK, QUEUED, Reply, ReplyError
from . import large, pubsub
from .collections import large_reads, large_writes, lists, sorted_sets
from .collections.stream_arguments import asks_to_block
from .command import Command
from .databases import Database
from .plans import Arguments, Plan, constant
from .server.state import ClientState, SessionState, Wait
from .table import COMMANDS, command_of

Waiting: TypeAlias = Coroutine[Any, Any, Reply]
"""It must run when the earlier commands of its connection are answered, and before later ones."""

_NOT_IN_SCRIPTS: Final = "ERR This Redis command is not allowed from script"
_QUEUED: Final = constant(QUEUED)
_FALLBACKS: Final = (large_reads.run, large.values)
"""The runners of reads, which first try to share a request."""
_AFTER_POPS: Final = frozenset(
    {row.name for row in (*lists.ROWS, *sorted_sets.ROWS) if row.plan is not None}
    - {"lpush", "rpush", "zadd"}
    | {"del", "unlink", "exists", "type", "rename", "renamenx", "copy", "move"}
)
"""These could see or remove an element that is due to a waiting pop. Senders of jobs never wait."""
_RETURN_REMOVED_DATA: Final = frozenset(
    {"lpop", "rpop", "lmpop", "spop", "zpopmin", "zpopmax", "zmpop"}
    | {"getdel", "getset", "eval", "evalsha"}
)
"""Blocking pops are not among them, because an element that is not delivered is requeued."""
_WRITE: Final = Role.WRITE  # Members of an enum are slow to look up.
_Work_co = TypeVar("_Work_co", covariant=True)
_Work = TypeVar("_Work")


class ServerPlan(Plan, frozen=True):
    """The plan of a command with a ``reply``. It may change how the next command is treated."""


class Session(SessionState, Protocol[_Work_co]):
    """What the dispatcher needs of the transactions and scripts of a connection."""

    def control(self, command: Command, arguments: Arguments) -> _Work_co:
        """Begin a command that has neither a plan nor a reply."""

    def enqueue(self, step: Command | Plan, arguments: Arguments) -> None:
        """Keep a command for ``EXEC``."""

    def refuse(self, arguments: Arguments, error: ReplyError) -> ReplyError:
        """Make the transaction fail because of a command, and return its reply."""

    def run(
        self, run: large.Runner, plan: Plan, database: Database, arguments: Arguments
    ) -> Waiting:
        """Execute a plan within the gateway's limit for large commands."""


def needs_token(arguments: Arguments) -> bool:
    """Return whether a command is refused before ``AUTH``."""
    command = COMMANDS.get(arguments[0].upper())
    return command is None or "no_auth" not in command.flags


def begin(  # noqa: C901 - one flat list of checks, on the path of every command
    client: ClientState, session: Session[_Work], arguments: Arguments
) -> Plan | Waiting | _Work:
    """Return what a command of a connection has to do.

    Raises:
        ReplyError: The command is refused.
    """
    try:
        command = command_of(arguments, may_write=client.role >= _WRITE)
    except ReplyError as error:
        raise session.refuse(arguments, error) from None
    if client.subscriber.count:
        command = pubsub.when_subscribed(client, command, arguments)
    if command.uses_data:
        client.has_used_data = True
    if session.in_multi and command.is_queued:
        return _enqueue(client, session, command, arguments)
    if command.name in _RETURN_REMOVED_DATA and client.role >= _WRITE:
        client.link.protect_reply()
    if command.needs is not None and (wait := command.needs(client, arguments)):
        return _execute_after(wait, client, session, command, arguments)
    if command.name in _AFTER_POPS and (wait := _needs_earlier_pops(client, command, arguments)):
        return _execute_after(wait, client, session, command, arguments)
    if command.block is not None and (blocking := command.block(session.database, arguments)):
        return client.server.waiters.wait(client.link, session.database, blocking)
    if command.plan is not None:
        plan = command.plan(session.database, arguments)
        return plan if command.run is None else _with_runner(session, command.run, plan, arguments)
    if command.reply is not None:
        return _server_plan(client, command, arguments)
    return session.control(command, arguments)


def plan_at_exec(command: Command, database: Database, arguments: Arguments) -> Plan:
    """Return the plan of a queued command. One for the session only replies ``OK``.

    Raises:
        ReplyError: Its arguments are invalid. That is its reply, and the others still run.
    """
    return constant(OK) if command.plan is None else command.plan(database, arguments)


def command_in_script(arguments: Arguments, *, may_write: bool, is_read_only: bool) -> Command:
    """Return the row of a command that a script calls.

    Raises:
        ReplyError: The command is refused, in the words that Redis has for scripts.
    """
    try:
        command = command_of(arguments, may_write=True)
    except ReplyError as error:
        if arguments[0].upper() in COMMANDS:
            raise ReplyError("ERR Wrong number of args calling Redis command from script") from None
        if error.text.startswith(b"ERR unknown"):
            raise ReplyError("ERR Unknown Redis command called from script") from None
        raise
    if "noscript" in command.flags or not (
        command.plan or command.compute or command.replies_to_scripts or command.name == "select"
    ):
        raise ReplyError(_NOT_IN_SCRIPTS)
    if command.name == "xread" and asks_to_block(arguments):
        name = arguments[0].decode()
        raise ReplyError(f"ERR {name} command is not allowed with BLOCK option from scripts")
    if command.writes and not may_write:
        raise ReplyError("ERR The user executing the script can't run this command or subcommand")
    if command.writes and is_read_only:
        raise ReplyError("ERR Write commands are not allowed from read-only scripts.")
    return command


async def reply_to_script(client: ClientState, arguments: Arguments) -> Reply:
    """Return the reply to a command about the server that a script calls.

    Raises:
        ReplyError: What it needs has failed, or scripts may not call it.
    """
    command = command_of(arguments, may_write=False)
    if not command.replies_to_scripts:
        raise ReplyError(_NOT_IN_SCRIPTS)
    if command.needs is not None and (wait := command.needs(client, arguments)):
        await wait()
    return _server_plan(client, command, arguments).answer([])


def _needs_earlier_pops(client: ClientState, command: Command, arguments: Arguments) -> Wait | None:
    waiters = client.server.waiters
    if not waiters.roles:
        return None
    try:
        names = command.keys_in(arguments)
    except ReplyError:  # Its plan has the right error.
        return None
    return waiters.needs_earlier_pops(map(client.session.database.prefix.__add__, names))


def _with_runner(
    session: Session[object], runner: large.Runner, plan: Plan, arguments: Arguments
) -> Plan | Waiting:
    """Return a plan that can share a request with others, or else the work of its runner."""
    if runner is large_writes.run and large_writes.is_small(plan, session.database, arguments):
        return plan
    if large.is_small(plan):
        return plan
    run = partial(session.run, runner, plan, session.database, arguments)
    if runner in _FALLBACKS and len(plan.operations) <= large.SMALL_OPERATIONS:
        return replace(plan, fallback=run)
    return run()


def _server_plan(client: ClientState, command: Command, arguments: Arguments) -> Plan:
    def reply(_results: object) -> Reply:
        assert command.reply is not None
        try:
            return command.reply(client, arguments)
        except ReplyError as error:
            return ReplyError(error.text)

    return ServerPlan([], reply)


async def _execute_after(
    wait: Wait,
    client: ClientState,
    session: Session[object],
    command: Command,
    arguments: Arguments,
) -> Reply:
    await client.server.backend.outage.repeat(wait)
    if command.plan is None:
        return _server_plan(client, command, arguments).answer([])
    plan = command.plan(session.database, arguments)
    return await session.run(command.run or large.at_once, plan, session.database, arguments)


def _enqueue(
    client: ClientState, session: Session[object], command: Command, arguments: Arguments
) -> Plan | Waiting:
    if "no_multi" in command.flags:
        raise session.refuse(arguments, ReplyError("ERR Command not allowed inside a transaction"))
    step = command if command.reply is None else _server_plan(client, command, arguments)
    session.enqueue(step, arguments)
    wait = None if command.needs is None else command.needs(client, arguments)
    return _QUEUED if wait is None else _queued_after(wait, client, session)


async def _queued_after(wait: Wait, client: ClientState, session: Session[object]) -> Reply:
    try:
        await client.server.backend.outage.repeat(wait)
    except ReplyError:
        session.abort()
        raise
    return QUEUED
