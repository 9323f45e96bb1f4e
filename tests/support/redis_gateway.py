"""A Redis gateway in a thread, a real Redis, and their protocol as bytes on a socket."""

import asyncio
import contextlib
import socket
import ssl
import subprocess
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, Self

from orchestrator.hosting.processes.ports import reserve_ports
from raftcache import AsyncClient, Client
from raftcache.client.requests.routing import Kind
from raftcache.client.requests.wire_format import whole_reply
from raftcache.gateway.settings import Address
from tests.support import programs
from tests.support.fake_node import BACKGROUND_OPS, Fields
from tests.support.gateway import Running
from tests.support.nodes import Nodes
from tests.support.waiting import BOUND_S, wait_until

from .lua import require_lua_for


def command(*arguments: bytes | str | float) -> bytes:
    """Return a command as clients send it."""
    parts = [one if isinstance(one, bytes) else str(one).encode() for one in arguments]
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%b\r\n" % (len(one), one) for one in parts)


def require_program(name: str) -> str:
    """Return the path of a program of Redis, or skip the test."""
    return programs.program(name, "system")


class Wire:
    """One connection. Replies are returned as they were sent."""

    def __init__(self, port: int, tls: ssl.SSLContext | None = None) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=BOUND_S)
        if tls is not None:
            self.socket = tls.wrap_socket(self.socket)
        self._file = self.socket.makefile("rb")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._file.close()
        self.socket.close()

    def send(self, data: bytes) -> None:
        require_lua_for(data)
        self.socket.sendall(data)

    def ask(self, *arguments: bytes | str | float) -> bytes:
        """Send a command, and read its reply."""
        self.send(command(*arguments))
        return self.read()

    def ask_all(self, commands: Sequence[Sequence[bytes | str | float]]) -> list[bytes]:
        """Send commands as a pipeline, and then read their replies."""
        self.send(b"".join(command(*one) for one in commands))
        return [self.read() for _ in commands]

    def read(self) -> bytes:
        """Read one reply."""
        line = self._file.readline()
        assert line.endswith(b"\r\n"), f"the connection ended instead of a reply: {line!r}"
        kind = line[:1]
        if kind not in b"$=*~%>" or (length := int(line[1:])) < 0:
            return line
        if kind in b"$=":
            return line + self._file.read(length + 2)
        return line + b"".join([self.read() for _ in range(length * (2 if kind == b"%" else 1))])

    def read_to_end(self) -> bytes:
        """Return all bytes up to the end of the connection."""
        return self._file.read()

    def is_closed(self) -> bool:
        """Wait for the end of the connection; False if more bytes come instead."""
        try:
            return self._file.read(1) == b""
        except (ConnectionError, ssl.SSLError):
            return True


class RedisGateway(Running):
    """A gateway for both protocols in a thread of its own, in front of these endpoints."""

    def __init__(self, endpoints: Sequence[str], **settings: Any) -> None:
        address = Address("127.0.0.1", 0)
        defaults = {"redis": address, "value_bytes": 1024 * 1024, "timeout_ms": 60_000}
        super().__init__(endpoints, **defaults | settings)
        self.endpoints = list(endpoints)

    @property
    def redis_port(self) -> int:
        return self._gateway.redis_port

    @property
    def redis_url(self) -> str:
        return f"redis://127.0.0.1:{self.redis_port}"

    def wire(self) -> Wire:
        """Return a new connection for Redis' protocol."""
        return Wire(self.redis_port, self.tls)


class Request(NamedTuple):
    """A request of a gateway. ``send`` passes it on, by the path that the gateway has chosen."""

    op: str
    fields: Fields
    writes: bool
    seconds: float
    send: Callable[[], Awaitable[Fields]]


def intercept_requests(monkeypatch: Any, handle: Callable[[Request], Awaitable[Fields]]) -> None:
    """Let ``handle`` answer the requests of all Redis gateways, also those of lone commands."""
    perform, send_now = AsyncClient._perform, AsyncClient._send_now
    tasks = set()

    def handled(path, client, spec, seconds):
        send = partial(path, client, spec, seconds)
        return handle(Request(spec.op, spec.fields, spec.kind is not Kind.READ, seconds, send))

    def intercept(client, spec, seconds):
        if spec.read is not whole_reply or spec.op in BACKGROUND_OPS:
            return perform(client, spec, seconds)
        return handled(perform, client, spec, seconds)

    async def send_lone(client, spec, seconds):
        outcomes = asyncio.Queue()
        if not send_now(client, spec, seconds, outcomes.put_nowait):
            return await perform(client, spec, seconds)
        if isinstance(outcome := await outcomes.get(), BaseException):
            raise outcome
        return outcome

    def on_end(deliver, task):
        tasks.remove(task)
        if not task.cancelled():
            deliver(task.exception() or task.result())

    def intercept_lone(client, spec, seconds, deliver):
        task = asyncio.create_task(handled(send_lone, client, spec, seconds))
        tasks.add(task)
        task.add_done_callback(partial(on_end, deliver))
        return True

    monkeypatch.setattr(AsyncClient, "_perform", intercept)
    monkeypatch.setattr(AsyncClient, "_send_now", intercept_lone)


@contextlib.contextmanager
def single_node(folder: Path) -> Iterator[list[str]]:
    """Run a real node that keeps its data in memory; yield its endpoints."""
    with Nodes(folder, 1, durability="memory") as nodes:
        nodes.start()
        with Client(nodes.endpoints, timeout=BOUND_S) as client:
            client.session()  # It waits until the node accepts the newest commands.
        yield nodes.endpoints


@contextlib.contextmanager
def redis_server(folder: Path, *options: str, file: str | None = None) -> Iterator[int]:
    """Run Redis without saving its data; yield its port. ``file`` is its configuration file."""
    program = require_program("redis-server")
    with contextlib.closing(reserve_ports("127.0.0.1", [1], start=hash(folder))) as reserved:
        port = reserved.base + 1
        command = [program] if file is None else [program, file]
        arguments = [*command, "--bind", "127.0.0.1", "--port", str(port), "--save", "", *options]
        with subprocess.Popen(arguments, cwd=folder, stdout=subprocess.DEVNULL) as process:
            try:
                wait_until(lambda: process.poll() is not None or _accepts(port))
                assert process.poll() is None, "redis-server did not start"
                yield port
            finally:
                process.kill()


def _accepts(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
