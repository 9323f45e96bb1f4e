"""Small writes to a sorted set, a hash, a set and a list, over the Redis protocol."""

import selectors
import socket
import time
from contextlib import ExitStack
from itertools import cycle
from typing import Final

from .work import Meter, Sample, Work, key

MEMBERS: Final = 5_000
TIMEOUT_SECONDS: Final = 30.0
COMMANDS: Final = (
    b"ZINCRBY scores 7 %b",
    b"HINCRBY counts %b 1",
    b"SADD members %b",
    b"LPUSH recent %b",
    b"LTRIM recent 0 999",
)


def measure(port: str, work: Work) -> Sample:
    """Send the commands in turn, with one connection per caller."""
    requests = cycle(
        [
            _encode(each.replace(b"%b", key(number)))
            for number in range(MEMBERS)
            for each in COMMANDS
        ]
    )
    with ExitStack() as stack:
        selector = stack.enter_context(selectors.DefaultSelector())
        sent: dict[socket.socket, float] = {}

        def send(connection: socket.socket) -> None:
            sent[connection] = time.perf_counter()
            connection.sendall(next(requests))

        for _ in range(work.callers):
            connection = stack.enter_context(socket.create_connection(("127.0.0.1", int(port))))
            replies = stack.enter_context(connection.makefile("rb"))
            selector.register(connection, selectors.EVENT_READ, (connection, replies))
            send(connection)
        meter = Meter(work)
        while ready := selector.select(TIMEOUT_SECONDS):
            for selected, _ in ready:
                connection, replies = selected.data
                line = replies.readline()
                if line.startswith(b"$"):
                    replies.readline()
                elif not line.startswith((b":", b"+")):
                    raise SystemExit(f"a command has failed: {line!r}")
                if not meter.note(sent[connection], time.perf_counter()):
                    return meter.sample()
                send(connection)
    raise SystemExit(f"the gateway has not answered for {TIMEOUT_SECONDS:.0f} s")


def _encode(command: bytes) -> bytes:
    words = [b"$%d\r\n%b\r\n" % (len(word), word) for word in command.split()]
    return b"*%d\r\n%b" % (len(words), b"".join(words))
