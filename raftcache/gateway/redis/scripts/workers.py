"""The processes that interpret Lua. The first script starts one; more start while all are busy."""

import asyncio
import contextlib
import importlib.util
import logging
import os
import signal
import sys
from asyncio.subprocess import PIPE, Process
from collections.abc import Awaitable, Callable
from typing import Any, Final, NoReturn, TypeAlias

import msgspec

from ..replies import Encoded, Members, Reply, ReplyError, Status, encode
from . import sandbox

WORKERS_MAX: Final = 8
WAIT_SECONDS: Final = 0.05
"""Another process is started when no script has ended for so long."""

Call: TypeAlias = Callable[[list[bytes]], Awaitable[Reply]]
"""Executes a command for a script."""

_REASONS: Final = {
    -signal.SIGPROF: f"it has used more than {sandbox.CPU_SECONDS:g} s of processor time",
    sandbox.EXIT_NO_MEMORY: f"it has used more than {sandbox.MEMORY_BYTES >> 20} MiB of memory",
    sandbox.EXIT_FAILED_CALL: "it had no stack or memory left to call a function of Redis",
    -signal.SIGKILL: "it was killed",
}

_log = logging.getLogger("raftcache.gateway")


class StoppedError(ReplyError):
    """A script was not allowed to finish. Its writes must be dropped."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"ERR the script was stopped, and has changed nothing: {reason}")


class Workers:
    """A pool of processes, each of which runs one script at a time."""

    def __init__(self) -> None:
        self._idle: asyncio.LifoQueue[Process | StoppedError] = asyncio.LifoQueue()
        """An error takes the place of a process that could not be started."""
        self._busy: set[Process] = set()
        self._starting: asyncio.Task[None] | None = None
        self._ending: set[asyncio.Task[None]] = set()
        self._choosing = asyncio.Lock()
        self._is_closed = False

    async def run(
        self, source: bytes, keys: list[bytes] | None, arguments: list[bytes], call: Call
    ) -> Reply:
        """Run a script and return its reply. If ``keys`` is None, it is only compiled.

        Raises:
            StoppedError: It has exceeded a limit.
        """
        process = await self._acquire()
        self._busy.add(process)
        try:
            reply = await _converse(process, [source, keys, arguments], call)
        except BaseException:
            # In a task, because the caller may be cancelled a second time.
            ending = asyncio.create_task(_end(process))
            self._ending.add(ending)
            ending.add_done_callback(self._ending.discard)
            await asyncio.shield(ending)
            raise
        finally:
            self._busy.discard(process)
        self._idle.put_nowait(process)
        return reply

    async def compile(self, source: bytes) -> Reply:
        """Return the error of a script that is not valid Lua, or None."""
        return await self.run(source, None, [], _no_call)

    def kill_busy(self) -> bool:
        """Stop the scripts that are running; return whether there were any."""
        for process in self._busy:
            _kill(process)
        return bool(self._busy)

    async def close(self) -> None:
        """End all processes, and start no more."""
        self._is_closed = True
        if self._starting is not None:
            self._starting.cancel()
            await asyncio.wait([self._starting])
        self.kill_busy()
        await asyncio.gather(*(process.wait() for process in self._busy), *self._ending)
        while not self._idle.empty():
            if isinstance(process := self._idle.get_nowait(), Process):
                await _end(process)

    async def _acquire(self) -> Process:
        async with self._choosing:
            has_waited = False
            while not self._is_closed:
                if self._idle.empty() and (has_waited or not self._busy):
                    self._grow()
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(WAIT_SECONDS):
                        process = await self._idle.get()
                    if isinstance(process, StoppedError):
                        raise process
                    if process.stdout and not process.stdout.at_eof():
                        return process
                has_waited = True
        raise StoppedError("the gateway is stopping; send it again to another one, or later")

    def _grow(self) -> None:
        """Start a process in a task, so that the timeout of a script does not end it."""
        if len(self._busy) < WORKERS_MAX and (self._starting is None or self._starting.done()):
            self._starting = asyncio.create_task(self._add_process())

    async def _add_process(self) -> None:
        try:
            self._idle.put_nowait(await _start())
        except StoppedError as error:
            self._idle.put_nowait(error)


async def _start() -> Process:
    """Start a process, and return it when it has compiled an empty script."""
    if importlib.util.find_spec("lupa") is None:
        raise StoppedError("the gateway lacks the package lupa: install raftcache[cluster]")
    try:
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-P", "-m", sandbox.__name__),
            stdin=PIPE,
            stdout=PIPE,
            env={**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)},
            start_new_session=True,  # Ctrl-C is for the gateway.
        )
    except OSError as error:
        raise StoppedError(f"no process could be started for it: {error.strerror}") from None
    try:
        await _converse(process, [b"", None, []], _no_call)
    except BaseException:
        await _end(process)
        raise
    return process


async def _no_call(_arguments: list[bytes]) -> NoReturn:
    raise AssertionError("a script that is only compiled calls nothing")


def _kill(process: Process) -> None:
    # Not `process.kill`, which may collect the exit code before asyncio does.
    if process.returncode is None:
        with contextlib.suppress(ProcessLookupError):
            os.kill(process.pid, signal.SIGKILL)


async def _end(process: Process) -> None:
    _kill(process)
    await process.communicate()  # With unread output, `wait` would never return.


async def _converse(process: Process, request: list[Any], call: Call) -> Reply:
    """Send a script to a process, and execute its commands until it is done."""
    assert process.stdin is not None
    assert process.stdout is not None
    process.stdin.write(sandbox.framed(*request))
    while True:
        try:
            size = int.from_bytes(await process.stdout.readexactly(sandbox.LENGTH_BYTES))
            kind, content = msgspec.msgpack.decode(await process.stdout.readexactly(size))
        except asyncio.IncompleteReadError:
            code = await process.wait()
            raise StoppedError(_REASONS.get(code, f"Lua has ended with code {code}")) from None
        if kind == "done":
            reply: Reply = _reply_of(content)
            return reply
        if kind == "log":
            _log.info("a script logs %r", content.decode(errors="replace"))
        else:
            process.stdin.write(sandbox.framed(_message_of(await call(content))))


def _message_of(reply: Reply) -> Any:
    if isinstance(reply, ReplyError):
        return {b"err": reply.text}
    return {b"ok": bytes(reply)} if isinstance(reply, Status) else reply


def _reply_of(message: Any) -> Any:
    if isinstance(message, list):
        return [_reply_of(item) for item in message]
    if not isinstance(message, dict):
        return message
    [(kind, content)] = message.items()
    content = _reply_of(content)
    if kind == b"map":  # A dict can't have equal keys, or lists as keys.
        items = [one for pair in content for one in pair]
        resp3 = b"".join([b"%%%d\r\n" % len(content), *(encode(item, 3) for item in items)])
        return Encoded(encode(items, 2), resp3)
    if kind == b"verbatim_string":
        return Encoded(encode(content[4:], 2), b"=%d\r\n%b\r\n" % (len(content), content))
    if mark := {b"double": b",", b"big_number": b"("}.get(kind):
        return Encoded(encode(content, 2), mark + content + b"\r\n")
    return {b"err": ReplyError, b"ok": Status, b"set": Members}[kind](content)
