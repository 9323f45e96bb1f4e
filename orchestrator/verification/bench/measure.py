"""Measures one load on a cluster and on the echo server: throughput, latency and CPU time."""

import gc
import platform
import subprocess
import sys
import sysconfig
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import msgspec
import psutil
import zmq

from raftcache.client.client_key import ClientKey
from raftcache.errors import RequestError

from ...errors import CheckFailed, TryAgain
from ...units import format_size
from . import cache_workload
from . import echo_server as floor_program
from .load_generator import Clock, drive, slot_in
from .loads import CACHE, CACHES, Load, Request, fill_requests, requests_of, whole

ANSWER_MS = 10_000
_REPLY_BYTES = 120
"""About the size of a reply without a value."""

Tick = Callable[[int, float], None]
_OPTIONS = ("--enable-optimizations", "--with-lto", "--enable-shared", "--with-pydebug")


class Speed(msgspec.Struct, frozen=True):
    """The results of one server under one load."""

    per_second: float
    """Operations per second. Each operation of a batch counts."""
    p50_ms: float
    p90_ms: float
    p99_ms: float
    max_ms: float
    cpu_us: float
    """CPU time of all server processes, in microseconds for each operation."""
    generator_cpu: float
    """CPU time of this process, in processors. Near 1.0 it limits the result."""


class Row(msgspec.Struct, frozen=True):
    """The results of one load."""

    load: Load
    cluster: Speed
    floor: Speed
    hit_ratio: float | None = None
    """The share of reads that found their key. Only in the cache workload do some not find it."""

    @property
    def share(self) -> float:
        """The throughput of the cluster as a share of that of the echo server."""
        return self.cluster.per_second / self.floor.per_second


class Times(msgspec.Struct, frozen=True):
    """How long to measure, in seconds."""

    warm_up: float
    cluster: float
    floor: float


def measure_both(
    endpoint: str,
    load: Load,
    pids: Sequence[int],
    times: Times,
    tick: Tick = lambda *_: None,
    *,
    key: ClientKey | None = None,
) -> Row:
    """Put one load on the cluster, then on the echo server.

    Raises:
        TryAgain: there was no reply, or a node has ended.
        CheckFailed: a request was refused.
    """
    requests = requests_of(load)
    hit_ratio = None
    try:
        if load.mix in CACHES:
            cluster, hit_ratio = _measure_cache(endpoint, load, pids, times, tick)
            sizes = {"set": _REPLY_BYTES, "get": _REPLY_BYTES + load.value_bytes}
        else:
            sizes = prepare(endpoint, load, requests, key)
            clock = Clock(times.warm_up, times.cluster, tick)
            cluster = measure(endpoint, load, requests, pids, clock, key=key)
    except psutil.Error as error:
        raise TryAgain(f"a node ended while it was measured: {error}") from error
    with started_floor(sizes) as (place, pid):
        clock = Clock(times.warm_up, times.floor, tick)
        return Row(load, cluster, measure(place, load, requests, [pid], clock), hit_ratio)


def _measure_cache(
    endpoint: str, load: Load, pids: Sequence[int], times: Times, tick: Tick
) -> tuple[Speed, float | None]:
    """Run the cache workload; return its speed and its hit ratio."""
    servers = [psutil.Process(pid) for pid in pids]
    cpu = []

    def read_cpu() -> None:
        cpu.append(_cpu(servers))
        tick(0, 0.0)

    workload = cache_workload.Workload(load.clients, times.cluster, times.warm_up, load.value_bytes)
    connect = partial(cache_workload.RaftCacheConnection, endpoint, wait=load.mix == CACHE)
    try:
        calls = cache_workload.run(connect, workload, read_cpu, read_cpu)
    except RequestError as error:
        raise CheckFailed(f"a request failed: {error}") from error
    clock = Clock(0.0, calls.seconds)
    clock.latencies = calls.latencies
    clock.answered = len(calls.latencies)
    busy = calls.cpu_seconds / calls.seconds / load.clients
    return speed_of(clock, load, cpu[1] - cpu[0], busy), calls.hit_ratio


def prepare(
    endpoint: str, load: Load, requests: Sequence[Request], key: ClientKey | None = None
) -> dict[str, int]:
    """Write every key once; return the size of replies by operation."""
    with zmq.Context() as context, context.socket(zmq.REQ) as socket:
        socket.setsockopt(zmq.LINGER, 0)
        socket.setsockopt(zmq.RCVTIMEO, ANSWER_MS)
        if key is not None:
            key.encrypt(socket, endpoint)
        socket.connect(endpoint)
        for body in fill_requests(load):
            _ask(socket, endpoint, body)
        sizes: dict[str, int] = {}
        for request in requests[:10]:
            op = request.head[5 : 5 + (request.head[4] & 31)].decode()
            sizes.setdefault(op, len(_ask(socket, endpoint, whole(request, 0))))
    return sizes


@contextmanager
def started_floor(sizes: Mapping[str, int]) -> Iterator[tuple[str, int]]:
    """Start the echo server; yield its endpoint and process id."""
    arguments = [f"{op}={size}" for op, size in sizes.items()]
    command = [sys.executable, "-P", str(Path(floor_program.__file__)), *arguments]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None, "it was asked for"
            yield process.stdout.readline().strip(), process.pid
        finally:
            process.kill()


def _ask(socket: "zmq.Socket[bytes]", endpoint: str, body: bytes) -> bytes:
    socket.send(body)
    try:
        reply = socket.recv()
    except zmq.Again:
        raise TryAgain(
            f"{endpoint} has not answered a request of {format_size(len(body))} "
            f"for {ANSWER_MS // 1_000} s",
            hint="a node closes the connection if a request is far beyond limits.request in"
            " cluster.yaml",
        ) from None
    slot_in(reply)
    return reply


def measure(
    endpoint: str,
    load: Load,
    requests: Sequence[Request],
    pids: Sequence[int],
    clock: Clock,
    *,
    key: ClientKey | None = None,
) -> Speed:
    """Put one load on one of the servers with these process ids.

    Raises:
        TryAgain: there was no reply.
        CheckFailed: a request was refused.
    """
    servers = [psutil.Process(pid) for pid in pids]
    gc.collect()
    gc.disable()  # a garbage collection here would count as latency of the server
    try:
        before = _cpu(servers)
        own = time.process_time()
        began = time.perf_counter()
        drive(endpoint, load, requests, clock, key)
        spent = _cpu(servers) - before
        own = time.process_time() - own
        seconds = time.perf_counter() - began
    finally:
        gc.enable()
    return speed_of(clock, load, spent, own / seconds)


def speed_of(clock: Clock, load: Load, cpu_seconds: float, generator_cpu: float) -> Speed:
    """Return the results.

    Raises:
        CheckFailed: there are none.
    """
    latencies = sorted(clock.latencies)
    count = len(latencies)
    if count == 0:
        raise CheckFailed(f"{load.name}: nothing was answered in time; measure for longer")

    def at(percent: int) -> float:
        return round(latencies[min(count - 1, count * percent // 100)] * 1e3, 3)

    return Speed(
        per_second=round(count * load.batch / (clock.end - clock.begin), 1),
        p50_ms=at(50),
        p90_ms=at(90),
        p99_ms=at(99),
        max_ms=round(latencies[-1] * 1e3, 3),
        cpu_us=round(cpu_seconds * 1e6 / (clock.answered * load.batch), 1),
        generator_cpu=round(generator_cpu, 2),
    )


def _cpu(processes: Sequence[psutil.Process]) -> float:
    times = [process.cpu_times() for process in processes]
    return sum(used.user + used.system for used in times)


def describe_python() -> str:
    """Return the version and compiler of this Python, and the options that affect its speed."""
    configured = str(sysconfig.get_config_var("CONFIG_ARGS") or "").replace("'", "").split()
    options = dict.fromkeys(option for option in configured if option.partition("=")[0] in _OPTIONS)
    build = ", ".join([platform.python_compiler().strip(), *options])
    return f"{platform.python_implementation()} {platform.python_version()} ({build})"
