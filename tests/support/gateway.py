"""A gateway in a thread, a fake node with the real state machine, and a raw HTTP client."""

import asyncio
import contextlib
import json
import socket
import ssl
import threading
import time
from collections.abc import Callable, Coroutine, Iterator, Sequence
from types import TracebackType
from typing import Any, NamedTuple, Self

import msgspec

from raftcache.common.formats.redis_state import RedisState
from raftcache.gateway.app import Gateway
from raftcache.gateway.settings import NodeAddress, Settings
from raftcache.protocol.refusals import Refused
from raftcache.protocol.replies import ReplyHeader, encode_refused, encode_reply
from raftcache.protocol.requests import decode_request
from raftcache.settings import Limits
from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import encode_commands
from raftcache.store.model.results import Failure

from .fake_node import FakeNode, Fields, Request, refusal
from .waiting import BOUND_S

VALUE_BYTES = 64 * 1024


def patiently(check: Callable[[int], None]) -> None:
    """Run a check with a short timeout in ms, and with longer ones if a busy host makes it fail."""
    for timeout_ms in (100, 2_000):
        with contextlib.suppress(AssertionError, OSError):
            return check(timeout_ms)
    return check(20_000)


class Store:
    """A script for fake nodes: the real protocol over the real state machine.

    ``before`` is called with each request; fields that it returns are the answer.
    """

    def __init__(self, before: Callable[[Request], Fields | None] = lambda _: None) -> None:
        self.machine = StateMachine()
        self.before = before
        self._redis = RedisState().operations | {"redis_workers": lambda **_report: {}}
        self._lock = threading.Lock()

    def __call__(self, _node: FakeNode, request: Request) -> Fields:
        """Answer one request."""
        fields = self.before(request)
        if fields is not None:
            return fields
        if request["op"] == "status":
            return {
                "role": "leader",
                "term": 1,
                "commit": 7,
                "applied": 7,
                "caught_up": True,
                "alarms": [],
            }
        if request["op"] in ("inspect", "redis_report", "redis_subscriptions"):
            return refusal("unsupported")
        with self._lock:
            reply: Fields = msgspec.msgpack.decode(self._reply(request))
        del reply["leader"]  # The fake node names itself.
        if reply.get("events") == []:
            time.sleep(0.005)  # A real node would wait for a change.
        return reply

    def _reply(self, request: Request) -> bytes:
        header = ReplyHeader("n1", 1, None, self.machine.store_rev)
        try:
            decoded = decode_request(msgspec.msgpack.encode(request), Limits())
        except Refused as refused:
            return encode_refused(refused, header)
        if decoded.watch is not None:
            changes = self.machine.feed.past(decoded.watch.from_rev or self.machine.store_rev + 1)
            result = changes
            if not isinstance(changes, Failure):
                result = self.machine.feed.events_for(changes, decoded.watch)
        elif decoded.op in self._redis:
            result = self._redis[decoded.op](**decoded.arguments)
        elif decoded.command is not None:
            data = encode_commands([decoded.command], 0)
            [result] = self.machine.apply(self.machine.last_applied + 1, data)
        else:
            assert decoded.query is not None
            result = self.machine.read(decoded.query)
        return encode_reply(decoded, header, result)


class Answer(NamedTuple):
    """One HTTP answer."""

    status: int
    headers: dict[str, str]
    body: bytes

    @property
    def error(self) -> tuple[str, str]:
        """The message and the status in the JSON body of an error."""
        assert self.headers["content-type"] == "application/json"
        document = json.loads(self.body)
        assert set(document) == {"message", "status"}
        return document["message"], document["status"]


class StreamedEvent(NamedTuple):
    """One Server-Sent Event, as a browser reports it."""

    name: str
    data: Any
    id: str


class Wire:
    """One connection to a gateway, which can send any bytes."""

    def __init__(self, port: int, tls: ssl.SSLContext | None = None) -> None:
        self._socket = socket.create_connection(("127.0.0.1", port), timeout=BOUND_S)
        if tls is not None:
            self._socket = tls.wrap_socket(self._socket)
        self._host = f"127.0.0.1:{port}"
        self._rest = b""
        self.last_id = ""

    def __enter__(self) -> Self:
        """Return the connection."""
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Close it."""
        self._socket.close()

    def send(self, data: bytes) -> None:
        """Send bytes."""
        self._socket.sendall(data)

    def ask(
        self, method: str, target: str | bytes, body: bytes | None = None, **headers: str
    ) -> Answer:
        """Send a request and read its answer; header names have ``_`` for ``-``."""
        self.send(self.head(method, target, body, **headers) + (body or b""))
        return self.read(method)

    def head(
        self, method: str, target: str | bytes, body: bytes | None = None, **headers: str
    ) -> bytes:
        """Return the head of a request."""
        path = target.encode() if isinstance(target, str) else target
        fields = {"Host": self._host, **{n.replace("_", "-"): v for n, v in headers.items()}}
        if body is not None:
            fields.setdefault("Content-Length", str(len(body)))
        lines = [f"{name}: {value}\r\n".encode() for name, value in fields.items()]
        return b"%s %s HTTP/1.1\r\n%s\r\n" % (method.encode(), path, b"".join(lines))

    def read(self, method: str = "GET") -> Answer:
        """Read one answer."""
        head = self._until(b"\r\n\r\n")
        first, *lines = head.decode("latin-1").split("\r\n")
        headers = {}
        for line in lines:
            name, _, value = line.partition(":")
            headers[name.lower()] = value.strip()
        status = int(first.split(" ")[1])
        empty = method == "HEAD" or status in {100, 204, 304}
        length = 0 if empty else int(headers.get("content-length", "0"))
        while len(self._rest) < length:
            self._receive()
        body, self._rest = self._rest[:length], self._rest[length:]
        return Answer(status, headers, body)

    def events(self) -> Iterator[StreamedEvent]:
        """Read events until the stream ends, as a browser does; ``last_id`` is its position."""
        name, data = "message", None
        for line in self.lines():
            field, _, value = line.partition(": ")
            if field == "id":
                self.last_id = value
            elif field == "event":
                name = value
            elif field == "data":
                data = json.loads(value)
            elif line == "":
                if data is not None:
                    yield StreamedEvent(name, data, self.last_id)
                name, data = "message", None

    def lines(self) -> Iterator[str]:
        """Read the lines of a body in chunks."""
        text = b""
        while size := int(self._until(b"\r\n"), 16):
            while len(self._rest) < size + 2:
                self._receive()
            text, self._rest = text + self._rest[:size], self._rest[size + 2 :]
            *lines, text = text.split(b"\n")
            yield from (line.decode() for line in lines)

    def _until(self, end: bytes) -> bytes:
        while end not in self._rest:
            self._receive()
        found, self._rest = self._rest.split(end, 1)
        return found

    def is_closed(self) -> bool:
        """Wait for the end of the connection; False when more bytes come instead."""
        try:
            return self._rest == b"" and self._socket.recv(1) == b""
        except ConnectionResetError:
            return True

    def _receive(self) -> None:
        data = self._socket.recv(65_536)
        assert data, f"the connection ended in the middle of an answer: {self._rest!r}"
        self._rest += data


class Running:
    """A gateway in a thread of its own, in front of these endpoints.

    ``tls`` is what its clients use, if it has a certificate.
    """

    tls: ssl.SSLContext | None = None

    def __init__(self, endpoints: Sequence[str], **settings: Any) -> None:
        nodes = [NodeAddress(f"n{n}", endpoint) for n, endpoint in enumerate(endpoints, 1)]
        self._settings = Settings(
            format=1,
            cluster="test",
            nodes=nodes,
            **{"host": "127.0.0.1", "port": 0, "value_bytes": VALUE_BYTES, **settings},
        )
        self._started = threading.Event()
        self._is_stopping = False
        self._thread = threading.Thread(target=lambda: asyncio.run(self._run()))

    def __enter__(self) -> Self:
        """Start it."""
        self._thread.start()
        assert self._started.wait(BOUND_S), "the gateway did not start"
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Stop it."""
        self.stop()

    def stop(self) -> None:
        """Shut it down, and wait until it has ended."""
        if self._thread.is_alive():
            self.begin_stop()
            self._thread.join(BOUND_S)
        assert not self._thread.is_alive(), "the gateway did not end"

    def begin_stop(self) -> None:
        """Begin the shutdown without waiting. After that, the loop may be closed at any moment."""
        if not self._is_stopping:
            self._is_stopping = True
            self._loop.call_soon_threadsafe(self._stop.set)

    def use_nodes(self, endpoints: Sequence[str]) -> None:
        """Replace its nodes."""
        nodes = [NodeAddress(f"n{n}", endpoint) for n, endpoint in enumerate(endpoints, 1)]
        self._loop.call_soon_threadsafe(self._gateway.use_nodes, nodes)

    def run(self, work: Coroutine[Any, Any, None]) -> None:
        """Run a coroutine in the event loop of the gateway, and wait for its end."""
        asyncio.run_coroutine_threadsafe(work, self._loop).result(BOUND_S)

    def is_current_thread(self) -> bool:
        """Return whether this gateway is the caller, for patches that affect all gateways."""
        return threading.current_thread() is self._thread

    def connect(self) -> Wire:
        """Return a new connection."""
        return Wire(self.port, self.tls)

    def ask(
        self, method: str, target: str | bytes, body: bytes | None = None, **headers: str
    ) -> Answer:
        """Make one request over a connection of its own."""
        with self.connect() as wire:
            return wire.ask(method, target, body, **headers)

    async def _run(self) -> None:
        self._stop = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        async with Gateway(self._settings) as gateway:
            self._gateway = gateway
            self.port = gateway.port
            self._started.set()
            await self._stop.wait()


@contextlib.contextmanager
def gateway_with_store(**settings: Any) -> Iterator[Running]:
    """Run a gateway in front of a fake node with an empty store."""
    with FakeNode(Store()) as node, Running([node.endpoint], **settings) as running:
        yield running
