"""A scripted node behind a real socket: it answers, refuses, stalls or drops its connections."""

import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, Self, TypeAlias

import msgspec
import zmq

from raftcache.client.requests.members import MEMBERS_ID

from .waiting import BOUND_S, wait_until

Request: TypeAlias = dict[str, Any]
Fields: TypeAlias = dict[str, Any]
Script: TypeAlias = Callable[["FakeNode", Request], Fields | None]
"""Returns the fields of the reply to a request, or None to leave it unanswered for now."""

BACKGROUND_OPS = {
    "redis_list",
    "redis_restore",
    "redis_workers",
    "redis_report",
    "redis_subscriptions",
}
"""A gateway sends these requests by itself, and not for a command."""

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder().decode


def found(value: bytes) -> Fields:
    """Return the fields of a ``get`` that found this value."""
    return {"found": True, "value": value, "mod_rev": 7, "create_rev": 3, "key_version": 2}


def refusal(code: str, applied: str = "no", **extra: Any) -> Fields:
    """Return the fields of an error."""
    return {"ok": False, "error": code, "message": "as scripted", "applied": applied, **extra}


def leader_at(endpoint: str | None) -> Fields:
    """Return the field that names the leader."""
    return {"leader": None if endpoint is None else {"id": "n1", "client": endpoint}}


class FakeNode:
    """A node in a thread. ``requests`` has the decoded requests that it received, in order.

    It answers ``ping`` and the client's own ``members`` requests itself, and does not record them.
    """

    loses_replies = False
    """Whether each request that may be repeated is executed, but first gets a timeout as reply."""
    _idle_ms = None

    def __init__(self, script: Script, endpoint: str | None = None) -> None:
        self.requests: list[Request] = []
        self.members: list[str] = []
        self.received = threading.Semaphore(0)
        self._script = script
        self._lost: set[bytes] = set()
        self._context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
        self._router = self._context.socket(zmq.ROUTER)
        self._router.setsockopt(zmq.LINGER, 0)
        self._router.bind(endpoint or "tcp://127.0.0.1:*")
        self.endpoint = self._router.getsockopt_string(zmq.LAST_ENDPOINT)
        self._waiting: list[tuple[list[bytes], Request]] = []
        self._control = self._pair("inproc://control", bind=True)
        self._commands = self._pair("inproc://control", bind=False)
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def answer_late(self, fields: Fields) -> None:
        """Answer everything that was left without an answer, now, from within a script."""
        waiting, self._waiting = self._waiting, []
        for envelope, request in waiting:
            self._reply(envelope, request, fields)

    def send_raw(self, body: bytes) -> None:
        """Send these bytes to the client whose request is being answered, from within a script."""
        self._router.send_multipart([*self._envelope, body])

    def disconnect(self) -> None:
        """Close all connections and accept new ones, from within a script."""
        self._router.unbind(self.endpoint)
        wait_until(self._bind_again, pause_s=0.001)

    def _bind_again(self) -> bool:
        with suppress(zmq.ZMQError):  # the port is released in the background
            return bool(self._router.bind(self.endpoint))
        return False

    def die(self) -> None:
        """Close all connections at once, from within a script, as a killed process does."""
        self._router.close(0)

    @property
    def is_current_thread(self) -> bool:
        """Whether the caller is a script of this node."""
        return threading.current_thread() is self._thread

    def in_thread(self, function: Callable[[], Any]) -> Any:
        """Call a function between two requests, like a script, and return its result."""
        self._job = function, Future()
        self._commands.send(b"job")
        return self._job[1].result(BOUND_S)

    def close(self) -> None:
        """Stop the thread and close the sockets."""
        self._commands.send(b"")
        self._thread.join()
        self._context.destroy(0)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()

    def _pair(self, endpoint: str, *, bind: bool) -> "zmq.Socket[bytes]":
        socket = self._context.socket(zmq.PAIR)
        if bind:
            socket.bind(endpoint)
        else:
            socket.connect(endpoint)
        return socket

    def _run(self) -> None:
        poller = zmq.Poller()
        poller.register(self._control, zmq.POLLIN)
        poller.register(self._router, zmq.POLLIN)
        while True:
            ready = dict(poller.poll(self._idle_ms))
            if self._control in ready:
                if not self._control.recv():
                    return
                function, result = self._job
                result.set_result(function())
                continue
            if not ready:
                self._on_idle()
                continue
            *self._envelope, body = self._router.recv_multipart()
            request = _decode(body)
            if request["op"] == "ping":
                self._reply(self._envelope, request, leader_at(None))
                continue
            if request["op"] == "members" and request["id"] == MEMBERS_ID:
                members = [{"client": endpoint} for endpoint in self.members]
                self._reply(self._envelope, request, {"members": members})
                continue
            self.requests.append(request)
            fields = self._script(self, request)
            if self._router.closed:
                poller.unregister(self._router)
            elif fields is None:
                self._waiting.append((self._envelope, request))
            else:
                self._reply(self._envelope, request, fields)
            self.received.release()

    def _on_idle(self) -> None:
        """Called after ``_idle_ms`` without a request."""

    def _is_lost(self, request: Request) -> bool:
        is_numbered = any("seq" in one for one in request.get("ops", [request]))
        if not is_numbered and request["op"] not in {"get", "range", "watch"}:
            return False
        content = _encode({**request, "id": 0, "timeout_ms": 0, "wait_ms": 0})
        self._lost ^= {content}
        return content in self._lost

    def _reply(self, envelope: list[bytes], request: Request, fields: Fields) -> None:
        is_executed = fields.get("error") in {None, "conflict", "fenced"}
        if self.loses_replies and is_executed and self._is_lost(request):
            fields = refusal("timeout", "unknown")
        header = {"ok": True, "id": request["id"], "node": "n1", "term": 1, "store_rev": 9}
        reply = header | leader_at(self.endpoint) | fields
        self._router.send_multipart([*envelope, _encode(reply)])
