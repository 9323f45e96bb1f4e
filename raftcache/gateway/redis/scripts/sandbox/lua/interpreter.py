"""Lua with the environment of scripts, and with their limits of time and memory."""

import os
import pkgutil
import random
import signal
from collections.abc import Callable
from typing import Any, Final, NoReturn

from lupa.lua51 import LuaRuntime

from raftcache.gateway.redis.limits import (
    COMMAND_BYTES_MAX,
    SCRIPT_CPU_SECONDS,
    SCRIPT_LOG_LINES_MAX,
    SCRIPT_MEMORY_BYTES,
    SCRIPT_TOTAL_CPU_SECONDS,
)
from raftcache.gateway.redis.resp.replies import OK, LimitError
from raftcache.gateway.redis.scripts.messages import Script
from raftcache.gateway.redis.scripts.sandbox import EXIT_FAILED_CALL, EXIT_NO_MEMORY, digest_of
from raftcache.gateway.redis.scripts.sandbox.calls import Calls
from raftcache.gateway.redis.scripts.sandbox.replies import as_in_lua

from . import ALLOCATED_BYTES, cmsgpack, structs
from .values import ReplyBuilder, ScriptError, to_lua

_COMPILED_BYTES: Final = 512 << 10
"""How much source text stays compiled. It counts as memory of the script that runs."""
_INTERRUPTED: Final = 0.5
"""Tells Lua that the script must end. No command has this reply."""
_STRING_BYTES: Final = 1 << 20
"""What Lua may allocate for a new string besides its text."""
_SETTINGS: Final = {
    "compiled_bytes": _COMPILED_BYTES,
    "interrupted": _INTERRUPTED,
    "argument_bytes": COMMAND_BYTES_MAX,
    "memory_bytes": SCRIPT_MEMORY_BYTES,
    "exit_no_memory": EXIT_NO_MEMORY,
    "exit_failed_call": EXIT_FAILED_CALL,
}
_LIBRARY_FUNCTIONS: Final = cmsgpack.FUNCTIONS | structs.FUNCTIONS
_TIMER: Final = signal.ITIMER_PROF
_TEXT_BYTES: Final = 4_096
_NO_MEMORY: Final = b"not enough memory"


class Interpreter:
    """Runs scripts. ``log`` gets the lines of ``redis.log``.

    Its memory is limited only while Lua itself runs: an allocation that failed in a call from
    Python would jump out of the frames of Python.
    """

    def __init__(self, log: Callable[[bytes], None]) -> None:
        self._lua = lua = LuaRuntime(
            encoding=None,
            register_eval=False,
            register_builtins=False,
            attribute_filter=_refuse_attribute,
            max_memory=0,
        )
        # The loader has the files that the gateway started with; the disk may have newer files.
        modules = {
            name: lua.compile(pkgutil.get_data(__name__, f"{name}.lua"))
            for name in ("environment", "bit", "cjson", "random", "unpack")
        }
        tables = [to_lua(lua, value) for value in (list(_LIBRARY_FUNCTIONS), _SETTINGS, modules)]
        functions = modules["environment"](self._host, self._execute, *tables)
        self._run, self._double_of, self._collect = functions
        self._functions: dict[str, Callable[..., list[Any]]] = {
            **_LIBRARY_FUNCTIONS,
            "sha1hex": lambda text: [digest_of(text)],
            "log": self._log,
        }
        self._log_lines = 0
        self._cpu_seconds = SCRIPT_CPU_SECONDS
        self._write_log = log
        self._calls: Calls | None = None
        self._interruption: Exception | None = None
        """Why the script that runs must end. It is raised when Lua has returned."""

    def used_bytes(self) -> int:
        """Return the memory that Lua uses, including its garbage."""
        used: int = self._lua.get_memory_used()
        return used

    def collect_garbage(self) -> None:
        """Free what earlier scripts have left in Lua."""
        used = self.used_bytes()
        self._collect()
        while self.used_bytes() < used:  # Each collection halves Lua's own buffers.
            used = self.used_bytes()
            self._collect()

    def compile(self, source: bytes) -> Any:
        """Return the error of a script that is not valid Lua, or None."""
        return self._reply_to(source, None, None)

    def evaluate(self, source: bytes, script: Script, calls: Calls, cpu_seconds: float) -> Any:
        """Run a script that may compute for ``cpu_seconds`` between commands; return its reply."""
        lua = self._lua
        self._calls = calls
        self._cpu_seconds = cpu_seconds
        try:
            return self._reply_to(source, lua.table(*script.keys), lua.table(*script.arguments))
        finally:
            self._calls = self._interruption = None

    def _reply_to(self, source: bytes, keys: Any, arguments: Any) -> Any:
        lua = self._lua
        self._log_lines = 0
        # The first line may have flags, which the gateway has read.
        text = b"--" + source if source.startswith(b"#!") else source
        signal.setitimer(_TIMER, self._cpu_seconds)
        try:
            lua.set_max_memory(ALLOCATED_BYTES)
            outcome, value, *protocol = self._run(text, keys, arguments, random.getrandbits(31))
            lua.set_max_memory(0)
            if self._interruption is not None:
                raise self._interruption
            signal.setitimer(_TIMER, SCRIPT_TOTAL_CPU_SECONDS)
            return self._reply_of(source, outcome, value, protocol)
        finally:
            signal.setitimer(_TIMER, 0)

    def _reply_of(self, source: bytes, outcome: bytes, value: Any, protocol: list[int]) -> Any:
        if outcome == b"returned":
            return ReplyBuilder(protocol[0], self._double_of).build(value)
        if value == _NO_MEMORY:
            raise MemoryError
        if outcome == b"invalid":
            return {b"err": b"ERR Error compiling script (new function): " + value[:_TEXT_BYTES]}
        message, line = (b"ERR " + value, 1) if isinstance(value, bytes) else (value[1], value[2])
        place = f" script: {digest_of(source)}, on @user_script:{line}."
        return {b"err": message[:_TEXT_BYTES].partition(b"\0")[0] + place.encode()}

    def _execute(self, protocol: int, *arguments: Any) -> Any:
        """Execute a Redis command for a script, and return the reply as a Lua value.

        The command arrives as strings or as one table. The reply ``OK`` is returned as True. Each
        command restarts the script's timer, and the module ``budget`` limits the total time.
        """
        lua = self._lua
        signal.setitimer(_TIMER, 0)
        lua.set_max_memory(0)
        reply: Any = _INTERRUPTED
        try:
            if self._calls is not None and self._interruption is None:
                reply = self._calls.call(_command_in(arguments))
            if reply is OK:
                reply = True
            elif reply is None:
                reply = False if protocol == 2 else None
            elif type(reply) is not int and type(reply) is not bytes and reply is not _INTERRUPTED:
                reply = to_lua(lua, as_in_lua(reply, protocol))
        except MemoryError:
            os._exit(EXIT_NO_MEMORY)
        except Exception as error:  # noqa: BLE001 - it must not pass through Lua
            self._interruption = error
            reply = _INTERRUPTED
        size = len(reply) if type(reply) is bytes else 0
        if lua.get_memory_used() + size + _STRING_BYTES > ALLOCATED_BYTES:
            os._exit(EXIT_NO_MEMORY)
        lua.set_max_memory(ALLOCATED_BYTES)
        signal.setitimer(_TIMER, self._cpu_seconds)
        return reply

    def _host(self, name: bytes, count: int, table: Any) -> Any:
        """Call the Python function ``name`` on behalf of Lua, with the arguments in ``table``.

        Return a Lua table with the results and their ``count``, or with a ``failure`` message.
        """
        lua = self._lua
        lua.set_max_memory(0)
        try:
            arguments = dict(table.items())
            results = self._functions[name.decode()](*map(arguments.get, range(1, count + 1)))
            outcome = to_lua(lua, {"count": len(results), **dict(enumerate(results, 1))})
        except MemoryError:
            os._exit(EXIT_NO_MEMORY)
        except ScriptError as error:
            outcome = to_lua(lua, {"failure": str(error)})
        except Exception:  # noqa: BLE001 - the functions do not check the types of arguments
            outcome = to_lua(lua, {"failure": b"bad arguments to '%b'" % name})
        if lua.get_memory_used() > ALLOCATED_BYTES:
            os._exit(EXIT_NO_MEMORY)
        lua.set_max_memory(ALLOCATED_BYTES)
        return outcome

    def _log(self, text: bytes) -> list[Any]:
        if self._calls is not None and self._calls.is_reconnaissance:
            return []
        self._log_lines += 1
        if self._log_lines <= SCRIPT_LOG_LINES_MAX:
            self._write_log(text[:_TEXT_BYTES])
        return []


def _command_in(arguments: tuple[Any, ...]) -> list[bytes]:
    """Return the arguments of a ``redis.call`` as a list.

    The Lua side passes no arguments if they are too large to copy, which raises ``LimitError``.
    """
    if not arguments:
        raise LimitError(
            f"ERR the arguments of a command can have at most {COMMAND_BYTES_MAX >> 20} MiB"
        )
    first = arguments[0]
    return list(arguments if type(first) is bytes else first.values())


def _refuse_attribute(*_: Any) -> NoReturn:
    raise AttributeError
