"""``EVAL``, ``EVALSHA``, their read-only forms, ``SCRIPT``, and the commands that scripts call."""

import asyncio
import contextlib
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from ....client.raw import Fields
from ....limits import COMPARED_KEYS_MAX
from ...access.roles import Role
from ..backend import Backend
from ..commands.databases import Database, Shared
from ..commands.dispatch import Waiting, plan_in_script
from ..commands.large import SMALL_OPERATIONS
from ..commands.plans import Arguments, Plan, constant, integer, keys_of, name_of, numbered
from ..commands.server.state import ClientState
from ..replies import NULL_ARRAY, OK, Reply, ReplyError, Status, Verbatim, shown
from .commits import TOO_LATE, ScratchCommand, Transactions
from .sandbox import digest_of
from .scratch import FullError, Scratch, first_uses
from .sources import Sources
from .workers import StoppedError, Workers

_NO_SCRIPT: Final = "NOSCRIPT No matching script. Please use EVAL."
_OF_RANGES: Final = ("range", "delete_range")
"""Operations that a scratch copy can't execute, because it has only some keys."""
_FLAGS: Final = {
    b"no-writes",
    b"allow-oom",
    b"allow-stale",
    b"no-cluster",
    b"allow-cross-slot-keys",
}
_HELP: Final = (
    b"SCRIPT LOAD <script>: keep a script for all gateways, and return its SHA-1 digest.",
    b"SCRIPT EXISTS <digest> [<digest> ...]: tell which scripts are loaded.",
    b"SCRIPT FLUSH [ASYNC|SYNC]: forget all scripts.",
    b"SCRIPT KILL: stop the scripts that are running. They change nothing.",
)


@dataclass(frozen=True, slots=True)
class ScriptCommand:
    """One of the commands for scripts, with the state of its connection."""

    client: ClientState
    database: Database
    arguments: Arguments
    role: Role

    @property
    def may_write(self) -> bool:
        """Whether the role allows writes."""
        return self.role >= Role.WRITE


class Scripts:
    """The scripts of one gateway."""

    def __init__(
        self, backend: Backend, sources: Sources, shared: Shared, *, may_split: bool
    ) -> None:
        self._seconds = backend.seconds
        self._transactions = Transactions(backend, shared, may_split=may_split)
        self._pools = {(role, reads): Workers() for role in Role for reads in (False, True)}
        self._sources = sources

    async def close(self) -> None:
        """End the processes that interpret Lua."""
        await asyncio.gather(*(pool.close() for pool in self._pools.values()))

    def _workers(self, command: ScriptCommand, source: bytes) -> Workers:
        """Return the processes for a script. Scripts with other rights never share them."""
        is_read_only = _is_read_only(source, name_of(command.arguments).endswith("_ro"))
        return self._pools[command.role, is_read_only or not command.may_write]

    async def run_some(
        self, first: ScriptCommand, others: list[Plan | ScriptCommand]
    ) -> list[Reply]:
        """Run a script, and as many of the next commands as share its commit; return the replies.

        Raises:
            ReplyError: The script cannot be run.
        """
        await self._sources.drop_flushed()
        commands = [await self._evaluation(first)]
        for command in others:
            if isinstance(command, Plan):
                keys = [key for key, use in first_uses(command.operations).items() if use != "set"]
                commands.append((partial(_run_plan, command), keys))
            else:
                commands.append((partial(self._run_later, command), _declared_keys(command)))
        return await self._transactions.execute_some(commands, may_hold=first.may_write)

    async def _run_later(self, command: ScriptCommand, scratch: Scratch) -> Reply:
        """Look a script up only in its turn, because the commands before it may load it."""
        try:
            step, _ = await self._evaluation(command)
        except ReplyError as error:
            return ReplyError(error.text)
        return await step(scratch)

    async def run_all(
        self, commands: list[Plan | ScriptCommand], conditions: list[Fields]
    ) -> Reply:
        """Execute the commands of a transaction if the conditions hold; return the reply of EXEC.

        Raises:
            ReplyError: The transaction has failed as a whole.
        """
        await self._sources.drop_flushed()
        steps: list[ScratchCommand] = []
        keys: set[bytes] = set()
        for command in commands:
            try:
                if isinstance(command, Plan):
                    step, own = _step_of(command)
                elif name_of(command.arguments) == "script":
                    step, own = _step_of(constant(await self.manage(command)))
                else:
                    step, own = await self._evaluation(command)
            except ReplyError as error:
                step, own = _step_of(constant(error))
            steps.append(step)
            keys.update(own)
        may_hold = any(
            isinstance(command, ScriptCommand) and command.may_write for command in commands
        )
        replies = await self._transactions.execute(
            steps, frozenset(keys), conditions, may_hold=may_hold
        )
        return NULL_ARRAY if replies is None else replies

    async def _evaluation(self, command: ScriptCommand) -> tuple[ScratchCommand, list[bytes]]:
        """Return the step that runs a script, and the keys that it declares."""
        name = name_of(command.arguments)
        (_, script, count, *rest) = command.arguments
        if name.startswith("evalsha") and len(script) != 40:
            raise ReplyError(_NO_SCRIPT)
        if (number := integer(count)) > len(rest):
            raise ReplyError("ERR Number of keys can't be greater than number of args")
        if number < 0:
            raise ReplyError("ERR Number of keys can't be negative")
        if not name.startswith("evalsha"):
            await self._load(command, source := script)
        elif (found := await self._sources.find(script)) is None:
            raise ReplyError(_NO_SCRIPT)
        else:
            source = found
        is_read_only = _is_read_only(source, name.endswith("_ro"))
        if name.endswith("_ro") and not is_read_only:
            raise ReplyError("ERR Can not execute a script with write flag using *_ro command.")
        workers = self._workers(command, source)

        async def step(scratch: Scratch) -> Reply:
            calls = _Calls(
                scratch, command.client, command.database, command.may_write, is_read_only
            )
            before = len(scratch.writes), len(scratch.listings.pages)
            reply = await workers.run(source, rest[:number], rest[number:], calls.execute)
            # Keys of a cache expire all the time. A script that only clears what it has listed, and
            # reports nothing, leaves the same state if one of them is already gone.
            if calls.listed and reply is None:
                scratch.ignore_existence(calls.listed, *before)
            return reply

        return step, _declared_keys(command)

    async def _load(self, command: ScriptCommand, source: bytes) -> bytes:
        """Keep a script if it can be compiled, and return its digest."""
        digest = digest_of(source)
        is_new = self._sources.find_here(digest) is None
        if is_new:
            try:
                async with asyncio.timeout(self._seconds):
                    error = await self._workers(command, source).compile(source)
            except TimeoutError:
                raise ReplyError(TOO_LATE) from None
            if isinstance(error, ReplyError):
                raise error
        is_loaded = name_of(command.arguments) == "script"
        if is_new or is_loaded:
            await self._sources.add(digest, source, is_loaded=is_loaded)
        return digest.encode()

    async def manage(self, command: ScriptCommand) -> Reply:
        """Execute ``SCRIPT``."""
        name = shown(command.arguments[1]).lower()
        rest = command.arguments[2:]
        if name in ("flush", "kill") and not command.may_write:
            raise ReplyError(
                f"NOPERM this user has no permissions to run the 'script|{name}' command"
            )
        await self._sources.drop_flushed()
        match name, rest:
            case "load", [source]:
                return await self._load(command, source)
            case "exists", [_, *_]:
                return [int(await self._sources.find(digest) is not None) for digest in rest]
            case "flush", _:
                if [option.upper() for option in rest] not in ([], [b"SYNC"], [b"ASYNC"]):
                    raise ReplyError("ERR SCRIPT FLUSH only support SYNC|ASYNC option")
                await self._sources.flush()
                return OK
            case "kill", []:
                if not sum(pool.kill_busy() for pool in self._pools.values()):
                    raise ReplyError("NOTBUSY No scripts in execution right now.")
                return OK
            case "help", []:
                return [*map(Status, _HELP)]
            case (("load" | "exists" | "kill" | "help"), _):
                raise ReplyError(f"ERR wrong number of arguments for 'script|{name}' command")
            case _:
                given = shown(command.arguments[1])
                raise ReplyError(f"ERR unknown subcommand '{given}'. Try SCRIPT HELP.")


def can_follow(plan: Plan) -> bool:
    """Return whether a plain command has the same result on a scratch copy as in the cluster."""
    operations = [*plan.operations]
    for operation in operations:
        operations += operation.get("do", ())
        if any(check["field"] != "exists" for check in operation.get("compare", ())):
            return False
    has_range = any(operation["op"] in _OF_RANGES for operation in operations)
    return len(operations) <= SMALL_OPERATIONS and not has_range


async def _run_plan(plan: Plan, scratch: Scratch) -> Reply:
    reply = await scratch.run(plan)
    if isinstance(reply, ReplyError) and plan.fallback is not None:
        raise FullError("its values need several replies")
    return reply


async def _ask_server(name: bytes, work: Waiting) -> Reply:
    """Stop the script if the cluster fails. After a mere error, half of it would be committed."""
    try:
        reply = await work
    except ReplyError as error:
        raise StoppedError(f"{shown(name)} has failed: {error.text.decode()}") from None
    return bytes(reply) if isinstance(reply, Verbatim) else reply


def _declared_keys(command: ScriptCommand) -> list[bytes]:
    """Return the keys of a script. An invalid one matters only if it is used."""
    keys = []
    with contextlib.suppress(ReplyError):
        for name in command.arguments[3:][: integer(command.arguments[2])]:
            with contextlib.suppress(ReplyError):
                keys.append(command.database.key(name))
    return keys


def _step_of(plan: Plan) -> tuple[ScratchCommand, list[bytes]]:
    return partial(Scratch.run, plan=plan), [*keys_of(plan.operations)]


def _is_read_only(source: bytes, default: bool) -> bool:  # noqa: FBT001
    """Return whether a first line such as ``#!lua flags=no-writes`` forbids writes."""
    if not source.startswith(b"#!"):
        return default
    line, newline, _ = source.partition(b"\n")
    if not newline:
        raise ReplyError("ERR Invalid script shebang")
    engine, *options = line.split()
    if engine != b"#!lua":
        raise ReplyError(f"ERR Unexpected engine in script shebang: {shown(engine)}")
    flags: list[bytes] = []
    for option in options:
        if not option.startswith(b"flags="):
            raise ReplyError(f"ERR Unknown lua shebang option: {shown(option)}")
        flags += filter(None, option.removeprefix(b"flags=").split(b","))
    if unknown := [flag for flag in flags if flag not in _FLAGS]:
        raise ReplyError(f"ERR Unexpected flag in script shebang: {shown(unknown[0])}")
    return b"no-writes" in flags


@dataclass(slots=True)
class _Calls:
    """Executes the commands of one run of a script."""

    scratch: Scratch
    client: ClientState
    database: Database
    may_write: bool
    is_read_only: bool
    listed: set[bytes] = field(default_factory=set)
    """The keys that ``KEYS`` and ``SCAN`` have returned."""

    async def execute(self, arguments: Arguments) -> Reply:
        name = arguments[0].upper()
        try:
            if name == b"SCAN" and len(arguments) > 1:
                await self.database.shared.cursors.fetch(arguments[1])
            plan = self._plan(arguments)
        except ReplyError as error:
            return error
        if not isinstance(plan, Plan):
            return await _ask_server(name, plan)
        if name == b"KEYS":  # The copy is not limited to one page.
            plan.operations[0]["limit"] = COMPARED_KEYS_MAX
        reply = await self.scratch.run(plan)
        if name in (b"KEYS", b"SCAN") and isinstance(reply, list):
            names: Any = reply if name == b"KEYS" else reply[1]
            self.listed.update(map(self.database.key, names))
        return reply

    def _plan(self, arguments: Arguments) -> Plan | Waiting:
        if len(arguments) == 2 and arguments[0].upper() == b"SELECT":
            self.database = numbered(self.database, arguments[1])
            return constant(OK)
        return plan_in_script(
            self.client,
            self.database,
            arguments,
            may_write=self.may_write,
            is_read_only=self.is_read_only,
        )
