"""Sends the load to one system: ``driver.py NAME TARGET WORK``, in a process of its own.

It prints ``begin`` and ``end`` around the measured time, and then the results. Functions named
``blocking`` run the cache workload with the usual Python client; each of the others is the cheapest
client that its system allows. Its CPU time is reported, too: if it uses a whole processor, the
result is that of the driver and not of the system.
"""

import asyncio
import os
import sys
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from functools import partial
from importlib import import_module
from itertools import count
from types import SimpleNamespace
from typing import Any, Final

import msgspec
import zmq

from benchmarks.peers import collection_load
from benchmarks.peers.redis_benchmark import redis_row
from benchmarks.peers.system import ROOT
from benchmarks.peers.work import (
    CACHE_MIXES,
    KEYS,
    VALUE,
    Meter,
    Sample,
    Work,
    is_set,
    key,
    percentile,
    say,
)

ETCD_CHANNELS: Final = 8
ETCD_FILLED_KEYS: Final = 2_000
TIMEOUT_SECONDS: Final = 30.0
REPEAT_SECONDS: Final = 0.05
ERROR_PAUSE_MS: Final = 10
WRITTEN_KEYS: Final = 64
"""The callers of redis-py share few keys, so that large values do not fill the cache."""
BATCH_VALUE: Final = VALUE[:100]
_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder().decode


def _prefer_working_tree() -> None:
    """Import further packages from the working tree, whose load generators measure all versions."""
    sys.path.insert(0, str(ROOT))


def ours_req(target: str, work: Work) -> Sample:
    """Use one REQ socket per caller, all in one loop."""
    _prefer_working_tree()
    from orchestrator.verification.bench.load_generator import drive  # noqa: PLC0415 - each driver loads its own client
    from orchestrator.verification.bench.loads import Load, requests_of  # noqa: PLC0415 - likewise
    from orchestrator.verification.bench.measure import prepare  # noqa: PLC0415 - likewise

    load = Load(work.callers, mix=work.mix, batch=work.batch)
    requests = requests_of(load)
    prepare(target, load, requests)
    meter = Meter(work)
    drive(target, load, requests, meter)
    return meter.sample()


def ours_async(target: str, work: Work) -> Sample:
    """Use one AsyncClient with a task per caller."""
    return asyncio.run(_ours_async(target, work, clients=1))


def ours_async_each(target: str, work: Work) -> Sample:
    """Use an AsyncClient per caller."""
    return asyncio.run(_ours_async(target, work, clients=work.callers))


async def _ours_async(target: str, work: Work, *, clients: int) -> Sample:
    from raftcache.client import AsyncClient, Set  # noqa: PLC0415 - likewise

    async with AsyncExitStack() as stack:
        caches = [
            await stack.enter_async_context(AsyncClient(target, timeout=TIMEOUT_SECONDS))
            for _ in range(clients)
        ]
        for start in range(0, KEYS, 500):
            await caches[0].batch([Set(key(at), VALUE) for at in range(start, start + 500)])
        meter = Meter(work)
        numbers = count()

        async def caller(cache: AsyncClient) -> None:
            is_running = True
            while is_running:
                number = next(numbers)
                sent = time.perf_counter()
                if work.batch > 1:
                    first = number * work.batch
                    batch = [Set(key(at), BATCH_VALUE) for at in range(first, first + work.batch)]
                    await cache.batch(batch)
                elif is_set(work, number):
                    await cache.set(key(number), VALUE)
                else:
                    await cache.get(key(number))
                is_running = meter.note(sent, time.perf_counter())

        await asyncio.gather(*[caller(caches[at % clients]) for at in range(work.callers)])
        return meter.sample()


def ours_queue(target: str, work: Work) -> Sample:
    """Take and acknowledge jobs of a work queue, with a worker per caller."""
    from benchmarks.peers.queue_workers import measure  # noqa: PLC0415 - likewise

    return measure(target, work)


def ours_redis(target: str, work: Work) -> Sample:
    """Send commands on collections to the Redis gateway."""
    return collection_load.measure(target, work)


class _Caller(msgspec.Struct):
    """A connection that sends batches in a session, and retries each batch after a fixed time."""

    socket: zmq.Socket[bytes]
    keys: list[bytes]
    session: str = ""
    written: int = 0
    request: bytes = b""
    first_sent: float = 0.0
    repeat_at: float = 0.0

    def next_batch(self) -> None:
        """Prepare the next batch, which :meth:`send` sends for the first time."""
        ops = [
            {"op": "set", "key": key, "value": BATCH_VALUE, "seq": seq}
            for seq, key in enumerate(self.keys, self.written + 1)
        ]
        fields = {"op": "batch", "id": self.written, "session": self.session, "ack": self.written}
        self.request = _encode({**fields, "timeout_ms": 10_000, "ops": ops})
        self.first_sent = self.repeat_at = time.perf_counter()

    def send(self) -> None:
        """Send the batch, for the first time or again."""
        self.repeat_at = time.perf_counter() + REPEAT_SECONDS
        self.socket.send_multipart([b"", self.request])

    def open_session(self) -> None:
        """Request a session; the reply has its id."""
        self.socket.send_multipart([b"", _encode({"op": "session_open", "ttl_ms": 600_000})])

    def receive(self) -> dict[str, Any]:
        """Return the next reply."""
        reply: dict[str, Any] = _decode(self.socket.recv_multipart()[-1])
        return reply


def ours_fixed(target: str, work: Work) -> Sample:
    """Write batches with a fixed timeout, unlike the clients of this project.

    The writes are numbered in a session, as the protocol asks, so retries are safe.
    """
    context = zmq.Context()
    context.set(zmq.MAX_SOCKETS, work.callers + 10)
    callers: dict[zmq.Socket[bytes], _Caller] = {}
    poller = zmq.Poller()
    try:
        for number in range(work.callers):
            socket = context.socket(zmq.DEALER)
            socket.connect(target)
            keys = [b"fixed:%d:%d" % (number, index) for index in range(work.batch)]
            callers[socket] = _Caller(socket, keys)
            callers[socket].open_session()
            poller.register(socket, zmq.POLLIN)
        for caller in callers.values():
            while not (reply := caller.receive())["ok"]:  # a busy node may be late
                caller.open_session()
            caller.session = reply["session"]
            caller.next_batch()
        meter = Meter(work)
        while not meter.over:
            for caller in callers.values():
                if caller.repeat_at <= time.perf_counter():
                    caller.send()
            next_repeat = min(caller.repeat_at for caller in callers.values())
            wait_ms = max(0, int((next_repeat - time.perf_counter()) * 1e3))
            for socket, _ in poller.poll(wait_ms):
                caller = callers[socket]
                reply = caller.receive()
                if reply.get("id") != caller.written:
                    continue  # to an earlier batch, or to a repetition of it
                if reply["ok"]:
                    meter.note(caller.first_sent, time.perf_counter())
                    caller.written += work.batch
                    caller.next_batch()
                else:
                    pause_ms = max(ERROR_PAUSE_MS, reply.get("retry_after_ms", 0))
                    caller.repeat_at = time.perf_counter() + pause_ms / 1e3
        return meter.sample()
    finally:
        context.destroy(linger=0)


def etcd(target: str, work: Work) -> Sample:
    """Use gRPC with futures; the messages are encoded here, because protobuf costs more."""
    import grpc  # noqa: PLC0415 - likewise

    options = [("grpc.use_local_subchannel_pool", 1)]
    lanes = min(ETCD_CHANNELS, work.callers)
    channels = [grpc.insecure_channel(target, options=options) for _ in range(lanes)]
    puts = [channel.unary_unary("/etcdserverpb.KV/Put") for channel in channels]
    ranges = [channel.unary_unary("/etcdserverpb.KV/Range") for channel in channels]
    value = _field(2, VALUE)
    wanted = [_field(1, key(number)) for number in range(KEYS)]
    for start in range(0, KEYS, 100):
        for pending in [
            puts[number % lanes].future(wanted[number] + value)
            for number in range(start, start + 100)
        ]:
            pending.result(TIMEOUT_SECONDS)
    meter = Meter(work)
    numbers = count()
    done = threading.Event()
    failed = []
    lock = threading.Lock()  # gRPC answers in several threads

    def send(lane: int) -> None:
        number = next(numbers)
        sent = time.perf_counter()
        body = wanted[number % KEYS]
        if is_set(work, number):
            call = puts[lane].future(body + value)
        else:
            call = ranges[lane].future(body)
        call.add_done_callback(lambda reply: on_reply(lane, sent, reply))

    def on_reply(lane: int, sent: float, reply: Any) -> None:
        if reply.exception() is not None:
            failed.append(reply.exception())
            done.set()
            return
        with lock:
            is_running = meter.note(sent, time.perf_counter())
        if is_running:
            send(lane)
        else:
            done.set()

    for caller in range(work.callers):
        send(caller % lanes)
    done.wait(work.seconds + work.warm_up + TIMEOUT_SECONDS)
    if failed:
        raise RuntimeError(f"etcd refused a request: {failed[0]}")
    return meter.sample()


def _field(number: int, data: bytes) -> bytes:
    """Encode a field of bytes as protobuf does."""
    return bytes([number << 3 | 2]) + _varint(len(data)) + data


def _varint(number: int) -> bytes:
    head = bytearray()
    while number > 0x7F:
        head.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes([*head, number])


def redis(target: str, work: Work) -> Sample:
    """Use redis-benchmark, which is written in C."""
    command = ["redis-benchmark", "-p", target, "-c", str(work.callers), "-d", str(len(VALUE))]
    command += ["-r", str(KEYS), "-t", work.mix, "--csv", "-n"]
    probe = redis_row([*command, str(2_000 * min(8, work.callers))])
    requests = max(1_000, int(float(probe["rps"]) * work.seconds))
    say("begin")
    before = _children_seconds()
    began = time.perf_counter()
    row = redis_row([*command, str(requests)])
    spent = _children_seconds() - before
    span = time.perf_counter() - began
    say("end")
    return Sample(
        requests / span,
        float(row["p50_latency_ms"]),
        float(row["p99_latency_ms"]),
        spent / requests * 1e6,
        spent / span,
    )


def redis_patient(target: str, work: Work) -> Sample:
    """Write with a thread and a connection of redis-py per caller, without a timeout."""
    return _write_with_redis_py(target, work, socket_timeout=None)


def redis_default(target: str, work: Work) -> Sample:
    """Do the same with redis-py's default timeout and retries."""
    return _write_with_redis_py(target, work)


def _write_with_redis_py(target: str, work: Work, **options: object) -> Sample:
    module = import_module("redis")
    cache = module.Redis("127.0.0.1", int(target), max_connections=work.callers, **options)
    connections = cache.connection_pool  # Opening 1,000 takes longer than the warm-up.
    for connection in [connections.get_connection() for _ in range(work.callers)]:
        connections.release(connection)
    value, meter, lock, errors = os.urandom(work.value_bytes), Meter(work), threading.Lock(), []

    def call(number: int) -> None:
        while not meter.over:
            sent = time.perf_counter()
            try:
                cache.set(key(number % WRITTEN_KEYS), value)
            except module.RedisError as error:
                errors.append(str(error))
            else:
                with lock:
                    meter.note(sent, time.perf_counter())

    with ThreadPoolExecutor(work.callers) as pool:
        list(pool.map(call, range(work.callers)))
    return msgspec.structs.replace(meter.sample(), errors=len(errors))


def _children_seconds() -> float:
    times = os.times()
    return times.children_user + times.children_system


def ours_blocking(target: str, work: Work) -> Sample:
    """Use the blocking client of the version that is measured."""
    return _run_cache_workload(partial(_cache_workload().RaftCacheConnection, target), work)


def ours_no_wait(target: str, work: Work) -> Sample:
    """Use the blocking client, and do not wait for its sets."""
    connect = partial(_cache_workload().RaftCacheConnection, target, wait=False)
    return _run_cache_workload(connect, work)


def ours_near(target: str, work: Work) -> Sample:
    """Use a near cache. It is empty at first, so it needs a long warm-up."""
    return _run_cache_workload(partial(_near_connection, target), work)


def _near_connection(target: str) -> object:
    client = _cache_workload().RaftCacheConnection(target)
    near = import_module("raftcache.client").NearCache(client, "bench:")
    return SimpleNamespace(get=near.get, set=near.set, fill=client.fill)


def ours_awaiting(target: str, work: Work) -> Sample:
    """Run the cache workload of one process through AsyncClient, one call at a time."""
    module = _cache_workload()
    (read_share, _) = CACHE_MIXES[work.mix]
    module.fill(partial(module.RaftCacheConnection, target), len(VALUE))
    choose = module.chooser(len(VALUE), read_share)

    async def call() -> Sample:
        async with import_module("raftcache.client").AsyncClient(target, key="") as cache:
            meter = Meter(work)
            is_running = True
            while is_running:
                name, ttl = choose()
                sent = time.perf_counter()
                await (cache.get(name) if ttl is None else cache.set(name, VALUE, ttl=ttl))
                is_running = meter.note(sent, time.perf_counter())
            return meter.sample()

    return asyncio.run(call())


def redis_blocking(target: str, work: Work) -> Sample:
    """Use redis-py."""
    import_module("redis")  # now, because it can take longer than the warm-up
    return _run_cache_workload(partial(_RedisConnection, target), work)


def etcd_blocking(target: str, work: Work) -> Sample:
    """Use blocking calls of gRPC."""
    import_module("grpc")  # likewise
    return _run_cache_workload(partial(_EtcdConnection, target), work)


class _RedisConnection:
    def __init__(self, port: str) -> None:
        self._client = import_module("redis").Redis(host="127.0.0.1", port=int(port))
        self.get = self._client.get

    def set(self, name: bytes, value: bytes, *, ttl: int) -> None:
        self._client.set(name, value, ex=ttl)

    def fill(self, keys: Sequence[bytes], value: bytes, ttl: int) -> None:
        pipeline = self._client.pipeline(transaction=False)
        for name in keys:
            pipeline.set(name, value, ex=ttl)
        pipeline.execute()


class _EtcdConnection:
    """All keys of a process share one lease, because a lease per key would take a second call."""

    def __init__(self, target: str) -> None:
        channel = import_module("grpc").insecure_channel(target)
        self._put = channel.unary_unary("/etcdserverpb.KV/Put")
        self._range = channel.unary_unary("/etcdserverpb.KV/Range")
        lease = _varint(time.monotonic_ns())
        grant = channel.unary_unary("/etcdserverpb.Lease/LeaseGrant")
        grant(bytes([1 << 3]) + _varint(3_600) + bytes([2 << 3]) + lease)
        self._lease = bytes([3 << 3]) + lease

    def get(self, name: bytes) -> bytes | None:
        reply: bytes = self._range(_field(1, name))
        return reply if name in reply else None

    def set(self, name: bytes, value: bytes, **_: int) -> None:
        self._put(_field(1, name) + _field(2, value) + self._lease)

    def fill(self, keys: Sequence[bytes], value: bytes, _: int) -> None:
        """Write only the most popular keys: etcd never evicts, and all keys would take minutes."""
        rest = _field(2, value) + self._lease
        popular = [name for name in keys if int(name.partition(b":")[2]) <= ETCD_FILLED_KEYS]
        for pending in [self._put.future(_field(1, name) + rest) for name in popular]:
            pending.result(TIMEOUT_SECONDS)


def _cache_workload() -> Any:
    """Import the workload of this version, with the client of the version that is measured."""
    import_module("raftcache.client")
    _prefer_working_tree()
    return import_module("orchestrator.verification.bench.cache_workload")


def _run_cache_workload(connect: Callable[[], object], work: Work) -> Sample:
    module = _cache_workload()
    (read_share, pause) = CACHE_MIXES[work.mix]
    workload = module.Workload(
        work.callers, work.seconds, work.warm_up, len(VALUE), read_share, pause
    )
    calls = module.run(connect, workload, partial(say, "begin"), partial(say, "end"))
    latencies = sorted(calls.latencies)
    return Sample(
        per_second=len(latencies) / calls.seconds,
        p50_ms=percentile(latencies, 50) * 1_000,
        p99_ms=percentile(latencies, 99) * 1_000,
        driver_us=calls.cpu_seconds / len(latencies) * 1e6,
        driver_cores=calls.cpu_seconds / calls.seconds,
        hit_ratio=calls.hit_ratio,
    )


DRIVERS: Final[dict[str, Callable[[str, Work], Sample]]] = {
    driver.__name__: driver
    for driver in (
        ours_req,
        ours_async,
        ours_async_each,
        ours_queue,
        ours_redis,
        ours_fixed,
        etcd,
        redis,
        redis_patient,
        redis_default,
        ours_blocking,
        ours_no_wait,
        ours_near,
        ours_awaiting,
        etcd_blocking,
        redis_blocking,
    )
}

if __name__ == "__main__":
    _, name, to, load = sys.argv
    result = DRIVERS[name](to, msgspec.json.decode(load, type=Work))
    say(msgspec.json.encode(result).decode())
