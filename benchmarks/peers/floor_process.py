"""A process of ``floors``: ``echo``, ``relay LEADER``, ``follow LOG`` or ``lead LOG FOLLOWER...``.

LOG ``-`` means none. It prints its endpoint, and ends with its parent.
"""

import contextlib
import os
import sys
import threading
from collections import deque
from socket import create_server
from socket import socket as TcpSocket  # noqa: N812 - a class
from typing import Any, Final

import msgspec
import zmq

from benchmarks.peers.work import VALUE, say

_PARENT: Final = os.getppid()
_POLL_MS: Final = 1_000
_LOG_BYTES: Final = 64 * 1024 * 1024
_MESSAGES_MAX: Final = 1_000


class Log:
    """A preallocated file that is overwritten and synced; without a path, nothing is written."""

    def __init__(self, path: str) -> None:
        self._file = -1
        self._at = 0
        if path != "-":
            self._file = os.open(path, os.O_RDWR | os.O_CREAT)
            for _ in range(_LOG_BYTES >> 20):
                os.write(self._file, bytes(1 << 20))
            os.fsync(self._file)

    def add(self, data: bytes) -> None:
        """Write and sync."""
        if self._file >= 0:
            if self._at + len(data) > _LOG_BYTES:
                self._at = 0
            os.pwrite(self._file, data, self._at)
            os.fdatasync(self._file)
            self._at += len(data)


def _router(context: zmq.Context[zmq.Socket[bytes]]) -> zmq.Socket[bytes]:
    router = context.socket(zmq.ROUTER)
    router.setsockopt(zmq.SNDHWM, 0)
    router.setsockopt(zmq.RCVHWM, 0)
    router.bind("tcp://127.0.0.1:*")
    say(router.getsockopt_string(zmq.LAST_ENDPOINT))
    return router


def _receive_all(socket: zmq.Socket[bytes]) -> list[list[bytes]]:
    """Return the messages that have arrived, up to a maximum."""
    messages: list[list[bytes]] = []
    with contextlib.suppress(zmq.Again):
        while len(messages) < _MESSAGES_MAX:
            messages.append(socket.recv_multipart(zmq.NOBLOCK))
    return messages


def _reply(body: bytes) -> bytes:
    """Return a short reply: the id of the request, and a value for a get."""
    request: dict[str, Any] = msgspec.msgpack.decode(body)
    reply = {"ok": True, "id": request.get("id")}
    if request["op"] == "get":
        reply["value"] = VALUE
    return msgspec.msgpack.encode(reply)


def echo() -> None:
    """Reply to every request at once."""
    router = _router(zmq.Context())
    while os.getppid() == _PARENT:
        if router.poll(_POLL_MS):
            for *envelope, body in _receive_all(router):
                router.send_multipart([*envelope, _reply(body)])


def relay(leader: str) -> None:
    """Serve each connection of a Redis client in a thread."""
    context = zmq.Context()
    server = create_server(("127.0.0.1", 0))
    server.settimeout(_POLL_MS / 1_000)
    say(str(server.getsockname()[1]))
    while os.getppid() == _PARENT:
        with contextlib.suppress(TimeoutError):
            client = server.accept()[0]
            node = context.socket(zmq.REQ)
            node.connect(leader)
            threading.Thread(target=_relay_gets, args=(client, node), daemon=True).start()


def _relay_gets(client: TcpSocket, node: zmq.Socket[bytes]) -> None:
    """Answer ``GET`` from the leader, and the commands that set up a connection with success."""
    null = b"$-1\r\n"
    while data := client.recv(4096):
        words = data.split(b"\r\n")
        if words[2] == b"GET":
            node.send(msgspec.msgpack.encode({"op": "get", "key": b"redis/0/" + words[4]}))
            value = msgspec.msgpack.decode(node.recv()).get("value")
            client.sendall(null if value is None else b"$%d\r\n%b\r\n" % (len(value), value))
        elif words[2] == b"HELLO":
            null = b"_\r\n"
            client.sendall(b"%1\r\n+proto\r\n:3\r\n")
        else:
            client.sendall(b"+OK\r\n" * words.count(b"CLIENT"))


def follow(path: str) -> None:
    """Write the batches and acknowledge them."""
    log = Log(path)
    router = _router(zmq.Context())
    while os.getppid() == _PARENT:
        if router.poll(_POLL_MS):
            messages = _receive_all(router)
            log.add(b"".join(frames[-1] for frames in messages))
            # The last number acknowledges all: the numbers rise.
            router.send_multipart([messages[-1][0], messages[-1][1]])


def lead(path: str, *followers: str) -> None:
    """Send the requests that have arrived as one batch; reply when one follower has it."""
    log = Log(path)
    context = zmq.Context()
    dealers = [context.socket(zmq.DEALER) for _ in followers]
    for dealer, endpoint in zip(dealers, followers, strict=True):
        dealer.setsockopt(zmq.SNDHWM, 0)
        dealer.connect(endpoint)
    router = _router(context)
    poller = zmq.Poller()
    for socket in (router, *dealers):
        poller.register(socket, zmq.POLLIN)
    waiting: deque[tuple[int, list[list[bytes]]]] = deque()
    number = 0
    acknowledged = 0
    while os.getppid() == _PARENT:
        ready = dict(poller.poll(_POLL_MS))
        if router in ready:
            messages = _receive_all(router)
            number += 1
            batch = msgspec.msgpack.encode([frames[-1] for frames in messages])
            for dealer in dealers:
                dealer.send_multipart([number.to_bytes(8, "big"), batch])
            waiting.append((number, messages))
            log.add(batch)
        for dealer in dealers:
            for frames in _receive_all(dealer) if dealer in ready else ():
                acknowledged = max(acknowledged, int.from_bytes(frames[0], "big"))
        while waiting and waiting[0][0] <= acknowledged:
            for *envelope, body in waiting.popleft()[1]:
                router.send_multipart([*envelope, _reply(body)])


if __name__ == "__main__":
    _, role, *arguments = sys.argv
    if role == "echo":
        echo()
    elif role == "relay":
        relay(*arguments)
    elif role == "follow":
        follow(*arguments)
    else:
        lead(*arguments)
