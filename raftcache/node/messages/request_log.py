"""Keeps the latest slow requests, and counts the uses of keys while a sample is taken.

Both look at the replies of a turn, and only if one of them was slow or a sample runs. Names of keys
are data: only the operation ``inspect`` returns them.
"""

import re
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Iterator
from functools import cache, partial
from itertools import chain, repeat
from typing import Final, TypeAlias

import msgspec

from raftcache.common.formats.inspect_replies import SLOW_MS, KeyCount, Sample, SlowRequest
from raftcache.common.formats.job_keys import prefix_of_queue
from raftcache.common.process.progress import with_progress
from raftcache.operations import BACKGROUND_OPS, OPERATIONS
from raftcache.store.collections.execute import result_bytes, stored_items
from raftcache.store.model.commands import (
    KEY_COMPARES,
    READS,
    Batch,
    ClaimJob,
    CollectionPop,
    CollectionWrite,
    Copy,
    Fenced,
    FilteredRange,
    Get,
    GetMany,
    Group,
    IdempotentBatch,
    IdempotentCommand,
    Part,
    ReverseRange,
    Txn,
)
from raftcache.store.model.results import BatchResult, CollectionResult, GetResult, ValuesResult

from .pending import ClientOrigin, Pending

SLOW_OF_KIND: Final = 16
"""How many slow requests of each kind are kept, so that frequent ones do not hide the others."""
LARGE_OPERATION_BYTES: Final = 1024
"""A slow request is searched for its largest operation if they have this size on average."""
SAMPLES_MAX: Final = 8
COUNTED_KEYS_MAX: Final = 4_000
"""When a sample has this many keys, it forgets all but :data:`KEPT_KEYS`."""
KEPT_KEYS: Final = 500
NAMES_MAX: Final = 100_000
"""The end of a connection is not always noticed. So the oldest names are forgotten."""
ENDED_NAMES_MAX: Final = 2_000
"""A client that has asked another node, or given up, closes its connection before the reply."""

Answered: TypeAlias = tuple[Pending, str, bytes, object]
"""A request, its result code, its reply, and the result if this node has made it."""
_SEQUENCES: Final = (Batch, IdempotentBatch, Group, Txn)


class _Sample:
    """The uses of keys until ``end_ms``. The first of each pair are writes, the second reads."""

    def __init__(self, end_ms: int) -> None:
        self.end_ms = end_ms
        self.totals = [0, 0]
        self.counts: list[Counter[bytes]] = [Counter(), Counter()]

    def add(self, keys: list[bytes], *, are_read: bool) -> None:
        self.totals[are_read] += len(keys)
        counts = self.counts[are_read]
        counts.update([prefix_of_queue(key) or key for key in keys])
        if len(counts) >= COUNTED_KEYS_MAX:
            self.counts[are_read] = Counter(dict(counts.most_common(KEPT_KEYS)))


class RequestLog:
    """The slow requests, the samples and the names of the clients of the node ``node``."""

    def __init__(self, node: str) -> None:
        self._node = node
        self.is_sampling = False
        self._samples: dict[int, _Sample] = {}
        self._names: dict[tuple[int, bytes], str] = {}
        self._ended_names: OrderedDict[tuple[int, bytes], str] = OrderedDict()
        self._slow: defaultdict[tuple[str, int], deque[SlowRequest]] = defaultdict(
            partial(deque, maxlen=SLOW_OF_KIND)
        )

    def name_client(self, pending: Pending, name: str) -> None:
        """Record who uses the connection of a request."""
        self._names[_connection_of(pending)] = name
        if len(self._names) > NAMES_MAX:
            del self._names[next(iter(self._names))]

    def forget_client(self, socket: int, client: bytes) -> None:
        """Keep the name of a connection that has ended only until many others have ended."""
        if name := self._names.pop((socket, client), None):
            self._ended_names[socket, client] = name
            if len(self._ended_names) > ENDED_NAMES_MAX:
                self._ended_names.popitem(last=False)

    def keep_slow(self, answered: list[Answered], now_ms: int) -> None:
        """Keep the largest slow request of each operation; the others have waited with it.

        A forwarded request is kept by the node of its client, which knows all of its duration.
        """
        largest: dict[str, tuple[int, Answered]] = {}
        for answer in answered:
            pending = answer[0]
            request = pending.request
            size = len(pending.frame) + len(answer[2])
            if (
                (request.op not in largest or size > largest[request.op][0])
                and now_ms - pending.deadline_ms + request.timeout_ms >= SLOW_MS
                and type(pending.origin) is ClientOrigin
            ):
                largest[request.op] = size, answer
        for op, (size, answer) in largest.items():
            if op not in BACKGROUND_OPS:
                slow = self._describe(answer, size, now_ms)
                self._slow[slow.kind].append(slow)

    def slow_requests(self, now_ms: int) -> list[SlowRequest]:
        """Return the slow requests, with their times relative to now."""
        kept = chain.from_iterable(self._slow.values())
        return [msgspec.structs.replace(slow, unix_ms=slow.unix_ms - now_ms) for slow in kept]

    def start_sample(self, number: int, end_ms: int) -> None:
        """Count the uses of keys until ``end_ms``. The sample that ends first may make room."""
        samples = self._samples
        if number not in samples and len(samples) >= SAMPLES_MAX:
            del samples[min(samples, key=lambda other: samples[other].end_ms)]
        samples.setdefault(number, _Sample(end_ms))
        self.is_sampling = True

    def count_keys(self, answered: list[Answered], now_ms: int) -> None:
        """Add the operations that this node has executed to the samples that run."""
        running = [sample for sample in self._samples.values() if now_ms < sample.end_ms]
        self.is_sampling = bool(running)
        read: list[bytes] = []
        written: list[bytes] = []
        for pending, _, _, result in answered if running else ():
            if result is not None:
                whole = pending.request.command or pending.request.query
                for op, op_result in _executed(whole, result):
                    if (key := _key_of(op, op_result)) is not None:
                        is_read = type(op) in READS or type(op) in KEY_COMPARES or type(op) is Copy
                        (read if is_read else written).append(key)
                    if hasattr(op, "target"):
                        written.append(op.target)
        for sample in running:
            sample.add(read, are_read=True)
            sample.add(written, are_read=False)

    def sample(self, number: int) -> Sample | None:
        """Return what a sample has counted so far; None: it is not known."""
        if (sample := self._samples.get(number)) is None:
            return None
        written, read = (
            [KeyCount(*item) for item in counts.most_common(KEPT_KEYS)] for counts in sample.counts
        )
        return Sample(sample.totals[True], sample.totals[False], read, written)

    def _describe(self, answered: Answered, size: int, now_ms: int) -> SlowRequest:
        pending, code, _, result = answered
        request = pending.request
        whole = _unwrapped(request.command or request.query)
        sequence = whole if isinstance(whole, _SEQUENCES) else None
        count = len(_parts(sequence, result)) if sequence else 1
        executed = _executed(whole, result)
        if size >= LARGE_OPERATION_BYTES * count:
            op, op_result = max(executed, key=_value_bytes, default=(whole, None))
        else:
            op, op_result = next(executed, (whole, None))
        starts = (getattr(op, name) for name in ("start", "prefix") if hasattr(op, name))
        connection = _connection_of(pending)
        return SlowRequest(
            now_ms,
            now_ms - pending.deadline_ms + request.timeout_ms,
            (sequence and _operation_of(type(op).__name__)) or request.op,
            next(starts, _key_of(op, op_result)),
            size,
            self._names.get(connection) or self._ended_names.get(connection),
            self._node,
            request.op if sequence else None,
            count,
            code,
        )


def _connection_of(pending: Pending) -> tuple[int, bytes]:
    origin = pending.origin
    assert isinstance(origin, ClientOrigin), "the request was not forwarded"
    return origin.socket, origin.envelope[0]


def _unwrapped(command: object) -> object:
    if type(command) is GetMany:
        return Batch(tuple(map(Get, command.keys)))
    while isinstance(command, (IdempotentCommand, Fenced)):
        command = command.op
    return command.range if isinstance(command, (ReverseRange, FilteredRange)) else command


def _parts(command: Batch | IdempotentBatch | Group | Txn, result: object) -> tuple[Part, ...]:
    """Return the operations that were executed, and the conditions if they did not hold."""
    if isinstance(command, (Group, Txn)) and not getattr(result, "succeeded", True):
        return (*getattr(command, "otherwise", ()), *command.compares)
    return command.then if isinstance(command, Txn) else command.ops


def _executed(command: object, result: object) -> Iterator[tuple[object, object]]:
    """Yield each single operation of a request with its result; None: that is unknown."""
    command = _unwrapped(command)
    if type(result) is ValuesResult:
        result = BatchResult([GetResult(value=value) for value in result.values])
    if not isinstance(command, _SEQUENCES):
        yield command, result
        return
    results = chain(getattr(result, "results", ()), repeat(None))
    for part in with_progress(_parts(command, result)):
        yield from _executed(part, next(results))


def _key_of(op: object, result: object) -> bytes | None:
    """Return the key that an operation has used, or the prefix of its queue; None: it has none."""
    if type(op) is ClaimJob:
        return op.prefix
    if type(op) is CollectionPop and type(result) is CollectionResult:
        return (op.key, *op.others)[result.position]
    return getattr(op, "key", None)


def _value_bytes(executed: tuple[object, object]) -> int:
    """Return the size of the value or the elements that an operation has stored or returned."""
    op, result = executed
    if type(result) is CollectionResult and (returned := result_bytes(result.outcome)):
        return returned
    if isinstance(op, CollectionWrite):
        return sum(map(len, chain(*stored_items(op.action))))
    values = (getattr(part, "value", None) for part in executed)
    return sum(len(value) for value in values if type(value) is bytes)


@cache
def _operation_of(class_name: str) -> str:
    """Return the operation of a command, such as ``set`` for ``SetExpiring``; empty: none."""
    words = re.sub("(?<!^)(?=[A-Z])", "_", class_name).lower()
    return max(filter(words.startswith, OPERATIONS), key=len, default="")
