"""Measures a cluster while strangers (clients without credentials) keep connecting to its leader.

    benchmarks/run strangers [--count 10000] [--pause 1] [--seconds 6] [--rounds 3] [--callers 64]

Each stranger connects, does one of the things below, and connects again ``--pause`` seconds after
the node has closed its connection:

- silent: sends nothing
- garbage: sends an HTTP request
- greeting: begins a ZeroMQ handshake

For comparison, the same strangers connect to a program that closes all connections at once, because
they need processor time, too. New clients with credentials connect meanwhile.
"""

import argparse
import multiprocessing
import resource
import select
import socket
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from statistics import median
from typing import Final

from benchmarks.options import add_shared_options
from benchmarks.peers.standalone import StandaloneNodes
from benchmarks.peers.work import Work
from raftcache.client import Client

KINDS: Final = {
    "silent": b"",
    "garbage": b"GET / HTTP/1.1\r\nHost: cache\r\n\r\n",
    "greeting": b"\xff\0\0\0\0\0\0\0\x01\x7f\x03\0CURVE".ljust(64, b"\0"),
}


class Strangers:
    """Many connections in one process."""

    def __init__(self, address: tuple[str, int], data: bytes, count: int, pause: float) -> None:
        self._address = address
        self._data = data
        self._pause = pause
        self._sockets: dict[int, socket.socket] = {}
        self._poll = select.epoll()
        now = time.monotonic()
        self._due = deque(now + pause * number / count for number in range(count))

    def run(self) -> None:
        """Connect until the process is ended."""
        while True:
            while self._due and self._due[0] <= time.monotonic():
                self._due.popleft()
                self._connect()
            for descriptor, events in self._poll.poll(0.01):
                self._handle(descriptor, events)

    def _connect(self) -> None:
        stranger = socket.socket()
        stranger.setblocking(False)
        stranger.connect_ex(self._address)
        self._sockets[stranger.fileno()] = stranger
        wanted = select.EPOLLIN | (select.EPOLLOUT if self._data else 0)
        self._poll.register(stranger.fileno(), wanted)

    def _handle(self, descriptor: int, events: int) -> None:
        stranger = self._sockets[descriptor]
        with suppress(OSError):
            if events & select.EPOLLOUT:
                stranger.send(self._data)
                self._poll.modify(descriptor, select.EPOLLIN)
                return
            if stranger.recv(4_096):
                return
        del self._sockets[descriptor]
        stranger.close()
        self._due.append(time.monotonic() + self._pause)


def visit(address: tuple[str, int], data: bytes, count: int, pause: float) -> None:
    """Run the unauthenticated clients. This is the main function of their process."""
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    Strangers(address, data, count, pause).run()


def close_all(listening: socket.socket) -> None:
    """Close each connection at once; the main function of another process."""
    while True:
        listening.accept()[0].close()


@contextmanager
def running(target: Callable[..., None], *arguments: object) -> Iterator[None]:
    """Run a function in a process of its own."""
    process = multiprocessing.get_context("fork").Process(target=target, args=arguments)
    process.start()
    try:
        yield
    finally:
        process.kill()
        process.join()


def connect_ms(cluster: StandaloneNodes) -> float:
    """Return how long a new client needs for its first reply."""
    began = time.perf_counter()
    with Client(cluster.target, key=cluster.key, timeout=60, exactly_once=False) as client:
        client.get("started")
    return (time.perf_counter() - began) * 1_000


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("--count", type=int, default=10_000)
    parser.add_argument("--pause", type=float, default=1.0)
    add_shared_options(parser, seconds=6.0, rounds=3, callers=64)


def main(given: argparse.Namespace) -> None:
    """Measure, and print the results."""
    work = Work("get", given.callers, given.seconds, warm_up=2.0)
    with StandaloneNodes("with keys", has_keys=True) as cluster, socket.socket() as elsewhere:
        elsewhere.bind(("127.0.0.1", 0))
        elsewhere.listen(4_096)
        host, port = cluster.target.removeprefix("tcp://").split(":")
        with running(close_all, elsewhere):
            for kind, data in KINDS.items():
                rates: dict[str, list[float]] = {"elsewhere": [], "here": []}
                waits = []
                for _ in range(given.rounds):
                    for place, address in (
                        ("elsewhere", elsewhere.getsockname()),
                        ("here", (host, int(port))),
                    ):
                        with running(visit, address, data, given.count, given.pause):
                            rates[place].append(cluster.measure(work).per_second)
                            if place == "here":
                                waits += [connect_ms(cluster) for _ in range(5)]
                without, with_them = median(rates["elsewhere"]), median(rates["here"])
                print(
                    f"{kind:<9} {without:8,.0f} gets/s without, {with_them:8,.0f} with strangers"
                    f" ({with_them / without:.0%});  a new client: median {median(waits):.0f} ms,"
                    f" maximum {max(waits):.0f} ms",
                    flush=True,
                )
