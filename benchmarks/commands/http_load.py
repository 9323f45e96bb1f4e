"""Measures the HTTP gateway: requests per second, latency, and its CPU time.

    benchmarks/run http_load http://127.0.0.1:7480 [--connections 64] [--seconds 5]

/healthz under the same load shows the gateway's speed when it contacts no node. The load comes from
one process with plain sockets, which shares the processors with the cluster.
"""

import argparse
import selectors
import socket
import time
from typing import Final

from benchmarks.options import add_shared_options
from benchmarks.peers.system import cpu_seconds, listening_processes
from benchmarks.peers.work import VALUE, percentile

KEYS: Final = 10_000
LOADS: Final = {
    "PUT": ("PUT", "/api/v1/key/key-%d"),
    "GET": ("GET", "/api/v1/key/key-%d"),
    "/healthz": ("GET", "/healthz"),
}


def request(address: tuple[str, int], method: str, path: str, number: int) -> bytes:
    """Return a request. The requests cover all keys, in a scattered order."""
    path = path % (number * 7_919 % KEYS) if "%" in path else path
    body = VALUE if method == "PUT" else b""
    host = f"{address[0]}:{address[1]}"  # The gateway refuses other names.
    head = f"{method} {path} HTTP/1.1\r\nHost: {host}\r\nContent-Length: {len(body)}\r\n\r\n"
    return head.encode() + body


def drive(
    address: tuple[str, int], load: tuple[str, str], connections: int, seconds: float
) -> tuple[list[float], int]:
    """Keep a request in flight on each connection; return the latencies, and how many failed."""
    selector = selectors.DefaultSelector()
    sent: dict[socket.socket, float] = {}
    latencies: list[float] = []
    failed = 0
    number = 0
    for _ in range(connections):
        connection = socket.create_connection(address)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        selector.register(connection, selectors.EVENT_READ, connection)
        sent[connection] = time.perf_counter()
        connection.sendall(request(address, *load, number := number + 1))
    end = time.perf_counter() + seconds
    while time.perf_counter() < end:
        for ready, _ in selector.select(1.0):
            connection = ready.data
            failed += b" 20" not in connection.recv(65_536)[:13]
            now = time.perf_counter()
            latencies.append(now - sent[connection])
            sent[connection] = now
            connection.sendall(request(address, *load, number := number + 1))
    for connection in sent:
        connection.close()
    return sorted(latencies), failed


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("url", help="the gateway, such as http://127.0.0.1:7480")
    add_shared_options(parser, connections=64, seconds=5.0)


def main(given: argparse.Namespace) -> None:
    """Measure, and print the results."""
    host, _, port = given.url.removeprefix("http://").rstrip("/").rpartition(":")
    address = (host, int(port))
    gateway = listening_processes(int(port))
    print(f"{'load':<10}{'req/s':>9}{'p50 ms':>9}{'p99 ms':>9}{'failed':>8}{'CPU us/req':>12}")
    for name, load in LOADS.items():
        drive(address, load, given.connections, 1.0)  # warm-up; the PUTs create keys for the GETs
        before = cpu_seconds(gateway)
        latencies, failed = drive(address, load, given.connections, given.seconds)
        spent_us = (cpu_seconds(gateway) - before) / len(latencies) * 1e6
        p50, p99 = (percentile(latencies, percent) * 1e3 for percent in (50, 99))
        rate = len(latencies) / given.seconds
        print(f"{name:<10}{rate:>9,.0f}{p50:>9.2f}{p99:>9.2f}{failed:>8}{spent_us:>12.1f}")
