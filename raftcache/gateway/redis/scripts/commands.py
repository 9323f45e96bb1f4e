"""``EVAL``, ``EVALSHA``, their read-only forms, ``SCRIPT``, and commands that run like scripts."""

import asyncio
import contextlib
from dataclasses import dataclass
from typing import Final

from raftcache.client.raw import Condition
from raftcache.gateway.access.roles import Role
from raftcache.gateway.redis.backend.context import CommandContext
from raftcache.gateway.redis.chunking.turns import in_turns
from raftcache.gateway.redis.commands.command import Command, Execution
from raftcache.gateway.redis.commands.databases import Database
from raftcache.gateway.redis.commands.effects import SMALL_OPERATIONS, first_uses, flattened
from raftcache.gateway.redis.commands.plans import Arguments, Plan, constant, integer
from raftcache.gateway.redis.jobs.callers import Caller
from raftcache.gateway.redis.resp.replies import (
    NULL_ARRAY,
    OK,
    Reply,
    ReplyError,
    Status,
    shown,
    unavailable,
)

from . import group_runs
from .attempts import Attempts
from .cache import ScriptCache
from .messages import Computed, Script
from .sandbox import digest_of
from .steps import CallServer, Step, step_of
from .transactions import TOO_LATE, Rights, ScriptTransaction
from .workers import Workers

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


@dataclass(slots=True)
class ScriptCommand:
    """A command for scripts or one that runs like a script, with the state of its connection."""

    row: Command
    database: Database
    arguments: Arguments
    role: Role
    protocol: int
    call_server: CallServer
    caller: Caller
    arrival_ms: int

    @property
    def may_write(self) -> bool:
        """Whether the role allows writes."""
        return self.role >= Role.WRITE


class Scripts:
    """The scripts of one gateway."""

    def __init__(self, attempts: Attempts, cache: ScriptCache) -> None:
        self._attempts = attempts
        self.pending_outcomes = attempts.scheduler.pending_outcomes
        self._rights = {
            (role, writes): Rights(Workers(), role >= Role.WRITE, writes)
            for role in Role
            for writes in (False, True)
        }
        self._pools = [rights.workers for rights in self._rights.values()]
        self._cache = cache

    async def close(self) -> None:
        """End the processes that interpret Lua."""
        await asyncio.gather(*(pool.close() for pool in self._pools))

    def _rights_for(self, role: Role, *, writes: bool) -> Rights:
        return self._rights[role, writes and role >= Role.WRITE]

    async def run_some(
        self, first: ScriptCommand, others: list[Plan | ScriptCommand], context: CommandContext
    ) -> list[Reply]:
        """Run a script, and as many of the next commands as share its commit; return the replies.

        Raises:
            ReplyError: The script cannot be run.
        """
        if first.row.compute is None or others:
            await self._cache.drop_flushed()
        steps = [await self._step_of(first, context)]
        rights = self._rights_for(first.role, writes=steps[0].may_write)
        for command in others:
            if (step := await self._pipelined_step(command, first.role, rights, context)) is None:
                break
            steps.append(step)
        await rights.workers.prepare()
        common = rights, context, first.caller
        outcomes = await self._attempts.outcomes(
            context,
            lambda: [ScriptTransaction([step], frozenset(step.keys), *common) for step in steps],
        )
        return [outcome[0] if isinstance(outcome, list) else outcome for outcome in outcomes]

    async def _pipelined_step(
        self, command: Plan | ScriptCommand, role: Role, rights: Rights, context: CommandContext
    ) -> Step | None:
        """Return the step of a command; None: it needs other rights, or takes long to prepare.

        A new script is loaded only in its turn.
        """
        if isinstance(command, Plan):
            step = _step_of_plan(command)
        else:
            try:
                known = self._known_step_of(command)
                if known is None and command.row.name.startswith("evalsha"):
                    async with asyncio.timeout(group_runs.GROUP_SECONDS):
                        known = await self._step_of(command, context)
            except TimeoutError:
                return None
            except ReplyError as error:
                return step_of(constant(error.detached()), [])
            if known is None or command.role is not role:
                return None
            step = known
        own = self._rights_for(role, writes=step.may_write)
        is_harmless = not own.may_write and not isinstance(step.task, Script)
        return step if own is rights or is_harmless else None

    async def run_all(
        self,
        commands: list[Plan | ScriptCommand],
        conditions: list[Condition],
        context: CommandContext,
    ) -> Reply:
        """Execute the commands of a transaction if the conditions hold; return the reply of EXEC.

        Raises:
            ReplyError: The transaction has failed as a whole.
        """
        await self._cache.drop_flushed()
        steps: list[Step] = []
        keys: set[bytes] = set()
        writes = False
        async for some in in_turns(commands):
            for command in some:
                steps.append(step := await self._queued_step(command, context))
                keys.update(step.keys)
                writes = writes or step.may_write
        first = next(command for command in commands if isinstance(command, ScriptCommand))
        rights = self._rights_for(first.role, writes=writes)
        await rights.workers.prepare()
        common = frozenset(keys), rights, context, first.caller, conditions
        [outcome] = await self._attempts.outcomes(
            context, lambda: [ScriptTransaction(list(steps), *common)]
        )
        if isinstance(outcome, ReplyError):
            raise outcome.detached()
        return NULL_ARRAY if outcome is None else outcome

    async def _queued_step(self, command: Plan | ScriptCommand, context: CommandContext) -> Step:
        """Return the step of a command in a transaction. An error becomes its reply."""
        try:
            if isinstance(command, Plan):
                return _step_of_plan(command)
            if command.row.execution is Execution.SCRIPT_CACHE:
                return step_of(constant(await self.manage(command, context)), [])
            return await self._step_of(command, context)
        except ReplyError as error:
            return step_of(constant(error), [])

    async def _step_of(self, command: ScriptCommand, context: CommandContext) -> Step:
        """Return the step of a command. Its script is first loaded, or fetched from the nodes."""
        if (step := self._known_step_of(command)) is not None:
            return step
        script = command.arguments[1]
        if not command.row.name.startswith("evalsha"):
            return _step_of_script(
                command, (await self._load(command, script, context)).decode(), script
            )
        if (source := await self._cache.find(script, context)) is None:
            raise ReplyError(_NO_SCRIPT)
        return _step_of_script(command, digest_of(source), source)

    def _known_step_of(self, command: ScriptCommand) -> Step | None:
        """Return the step of a command; None: this gateway does not have its script."""
        row, arguments = command.row, command.arguments
        if row.compute is not None:
            task = Computed(command.database.number, arguments, command.protocol, row.writes)
            return Step(task, _keys_of(command))
        is_digest = row.name.startswith("evalsha")
        if is_digest and len(arguments[1]) != 40:
            raise ReplyError(_NO_SCRIPT)
        if (count := integer(arguments[2])) > len(arguments) - 3:
            raise ReplyError("ERR Number of keys can't be greater than number of args")
        if count < 0:
            raise ReplyError("ERR Number of keys can't be negative")
        digest = arguments[1].decode("latin-1").lower() if is_digest else digest_of(arguments[1])
        source = self._cache.find_here(digest)
        return None if source is None else _step_of_script(command, digest, source)

    async def _load(self, command: ScriptCommand, source: bytes, context: CommandContext) -> bytes:
        """Keep a script if it can be compiled, and return its digest."""
        digest = digest_of(source)
        is_new = self._cache.find_here(digest) is None
        if is_new:
            is_read_only = _is_read_only(source, command.row.name.endswith("_ro"))
            rights = self._rights_for(command.role, writes=not is_read_only)
            await rights.workers.prepare()
            try:
                async with asyncio.timeout(context.deadline.seconds):
                    error = await rights.workers.compile(source)
            except TimeoutError:
                raise unavailable(TOO_LATE) from None
            if isinstance(error, ReplyError):
                raise error
        is_loaded = command.row.execution is Execution.SCRIPT_CACHE
        if is_new or is_loaded:
            await self._cache.add(digest, source, context, is_loaded=is_loaded)
        return digest.encode()

    async def manage(self, command: ScriptCommand, context: CommandContext) -> Reply:
        """Execute ``SCRIPT``."""
        name = shown(command.arguments[1]).lower()
        rest = command.arguments[2:]
        if name in ("flush", "kill") and not command.may_write:
            raise ReplyError(
                f"NOPERM this user has no permissions to run the 'script|{name}' command"
            )
        await self._cache.drop_flushed()
        match name, rest:
            case "load", [source]:
                return await self._load(command, source, context)
            case "exists", [_, *_]:
                return [int(await self._cache.find(digest, context) is not None) for digest in rest]
            case "flush", _:
                if [option.upper() for option in rest] not in ([], [b"SYNC"], [b"ASYNC"]):
                    raise ReplyError("ERR SCRIPT FLUSH only support SYNC|ASYNC option")
                await self._cache.flush(context)
                return OK
            case "kill", []:
                if not sum(pool.kill_busy() for pool in self._pools):
                    raise ReplyError("NOTBUSY No scripts in execution right now.")
                return OK
            case "help", []:
                return list(map(Status, _HELP))
            case (("load" | "exists" | "kill" | "help"), _):
                raise ReplyError(f"ERR wrong number of arguments for 'script|{name}' command")
            case _:
                given = shown(command.arguments[1])
                raise ReplyError(f"ERR unknown subcommand '{given}'. Try SCRIPT HELP.")


def can_join_script(plan: Plan) -> bool:
    """Return whether a plain command has the same result on a scratch copy as in the cluster."""
    operations = list(flattened(plan.operations))
    for operation in operations:
        if any(check["field"] != "exists" for check in operation.get("compare", ())):
            return False
    has_range = any(operation["op"] in _OF_RANGES for operation in operations)
    return len(operations) <= SMALL_OPERATIONS and not has_range


def _step_of_plan(plan: Plan) -> Step:
    keys = [key for key, use in first_uses(plan.operations).items() if use != "set"]
    return step_of(plan, keys)


def _step_of_script(command: ScriptCommand, digest: str, source: bytes) -> Step:
    is_ro_command = command.row.name.endswith("_ro")
    is_read_only = _is_read_only(source, is_ro_command)
    if is_ro_command and not is_read_only:
        raise ReplyError("ERR Can not execute a script with write flag using *_ro command.")
    arguments, database = command.arguments, command.database
    end = 3 + int(arguments[2])
    task = Script(
        digest,
        database.number,
        arguments[3:end],
        arguments[end:],
        is_read_only,
        command.protocol,
        command.arrival_ms,
    )
    return Step(task, list(map(database.lookup, task.keys)), None, source, command.call_server)


def _keys_of(command: ScriptCommand) -> list[bytes]:
    """Return the keys of a command that runs like a script. It reports its errors itself."""
    with contextlib.suppress(ReplyError):
        return list(map(command.database.lookup, command.row.keys_in(command.arguments)))
    return []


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
