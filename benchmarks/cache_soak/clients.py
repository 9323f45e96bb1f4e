"""The clients of the workload: writers, holders of a lock, and watchers. Each checks answers."""

import math
import threading
from collections.abc import Sequence
from random import Random

from raftcache.client import Client, Event, Fence, Get, Incr, Record, Set
from raftcache.client.recipes import Held, LeaseLost, Lock
from raftcache.errors import (
    Compacted,
    Fenced,
    IndefiniteError,
    NoLeader,
    Overloaded,
    RequestError,
    Timeout,
    Unreachable,
)

from .expected import (
    COUNTER,
    EXPIRING,
    PERMANENT,
    VALUE_BYTES_MAX,
    VALUE_BYTES_MIN,
    ExpectedCounter,
    ExpectedValues,
    kind_of,
    value_of,
    version_of,
)
from .findings import Findings

TEMPORARY_ERRORS = (IndefiniteError, NoLeader, Overloaded, Timeout, Unreachable)
"""The errors that faults and load may cause. Any other error, such as a full disk, is a
violation."""
PATIENCE_SECONDS = 300.0
"""The timeout for anything that must happen eventually, such as catching up under full load."""
PAUSE_SECONDS = 0.05
LOCK_SECONDS = 60.0
"""Far longer than a write takes at full load. Otherwise each waiter gives up before its turn."""
BATCH_MAX = 100
PERMANENT_KEYS = 100
TTL_MS = (100, 3_600_000)
HOLDERS = 3
WATCHERS = 2


def log_uniform(random: Random, low: int, high: int) -> int:
    """Draw a number such that each order of magnitude is equally likely."""
    return round(math.exp(random.uniform(math.log(low), math.log(high))))


class Worker(threading.Thread):
    """Repeats one step until it is stopped."""

    def __init__(self, findings: Findings) -> None:
        super().__init__(daemon=True)
        self.expected_errors: tuple[type[Exception], ...] = (*TEMPORARY_ERRORS, LeaseLost)
        self.stopping = threading.Event()
        self.findings = findings

    def step(self) -> None:
        """Make some requests, and check the answers."""
        raise NotImplementedError

    def close(self) -> None:
        """Close its connections."""
        raise NotImplementedError

    def run(self) -> None:
        """Repeat :meth:`step` until the worker is stopped. An unexpected error is a violation."""
        while not self.stopping.is_set():
            try:
                self.step()
            except self.expected_errors as error:
                self.on_error(error)
                self.stopping.wait(PAUSE_SECONDS)
            except Exception as error:  # noqa: BLE001 - no thread may end unnoticed
                self.report(f"a {type(self).__name__} got {type(error).__name__}: {error}")
                return

    def on_error(self, error: Exception) -> None:
        """Count a temporary error."""
        self.findings.count(f"errors: {type(error).__name__}")

    def report(self, violation: str | None) -> None:
        """Record a violation, if there is one."""
        if violation is not None:
            self.findings.violation(violation)


class NativeWorker(Worker):
    """A worker with a client of its own."""

    def __init__(self, endpoints: Sequence[str], findings: Findings) -> None:
        super().__init__(findings)
        self.client: Client[bytes] = Client(endpoints)

    def close(self) -> None:
        """Close the client."""
        self.client.close()


class Writer(NativeWorker):
    """Writes batches to keys of its own as fast as they are answered, and reads keys back."""

    def __init__(
        self, endpoints: Sequence[str], findings: Findings, prefix: str, keys: int
    ) -> None:
        super().__init__(endpoints, findings)
        self.prefix = prefix
        self.counter = ExpectedCounter(f"{prefix}{COUNTER}/0")
        self._values = ExpectedValues()
        self._keys = keys
        self._random = Random(prefix)  # noqa: S311 - not a secret
        self._version = 0

    def step(self) -> None:
        """Write up to 1 MiB in values of one size, then read one key of each kind."""
        random = self._random
        size = log_uniform(random, VALUE_BYTES_MIN, VALUE_BYTES_MAX * 5 // 4)
        size = min(size, VALUE_BYTES_MAX)
        self._version += 1
        value = value_of(self._version, size)
        ttl = log_uniform(random, *TTL_MS) / 1_000
        keys = {self._draw_key(EXPIRING) for _ in range(min(BATCH_MAX, VALUE_BYTES_MAX // size))}
        sets = {key: Set(key, value, ttl=ttl) for key in keys}
        key = self._draw_key(PERMANENT)
        sets[key] = Set(key, value_of(self._version, VALUE_BYTES_MIN))
        self._write(sets)
        self.findings.count("bytes written", size * len(keys) + VALUE_BYTES_MIN)
        self._read([self._draw_key(EXPIRING), self._draw_key(PERMANENT)])

    def read_all(self, timeout: float) -> None:
        """Check every key that may exist. Call it when the thread has ended."""
        found: dict[str, bytes] = {}
        page = self.client.range(self.prefix, timeout=timeout)
        while page.items:
            found |= {item.key.decode(): item.value for item in page.items}
            page = self.client.range(self.prefix, after=page.items[-1].key, timeout=timeout)
        self.report(self.counter.check(int(found.pop(self.counter.key, 0)), added=0))
        for key in {*found, *self._values.versions}:
            self.report(self._values.check(key, found.get(key)))

    def _draw_key(self, kind: str) -> str:
        count = PERMANENT_KEYS if kind == PERMANENT else self._keys
        return f"{self.prefix}{kind}/{self._random.randrange(count)}"

    def _write(self, sets: dict[str, Set]) -> None:
        try:
            results = self.client.batch([Incr(self.counter.key), *sets.values()])
            _raise_errors(results)
        except IndefiniteError:
            self.counter.on_unanswered()
            for key in sets:
                self._values.on_unanswered(key, self._version)
            raise
        assert isinstance(results[0], int), "the result of an increment"
        self.report(self.counter.check(results[0], added=1))
        for key in sets:
            self._values.on_acknowledged(key, self._version)
        self.findings.count("writes", len(sets))

    def _read(self, keys: list[str]) -> None:
        results = self.client.batch([Get(key) for key in keys])
        _raise_errors(results)
        for key, result in zip(keys, results, strict=True):
            self.report(
                self._values.check(key, result.value if isinstance(result, Record) else None)
            )
        self.findings.count("reads", len(keys))


def _raise_errors(results: Sequence[object]) -> None:
    for result in results:
        if isinstance(result, RequestError):
            raise result


class Holders:
    """The state that the lock's holders share. They all run in one process."""

    def __init__(self) -> None:
        self.present: Held | None = None
        self.last_fence: Fence | None = None


class Holder(NativeWorker):
    """Acquires a lock repeatedly. Checks mutual exclusion, and that stale fences are refused."""

    KEY = "guarded"

    def __init__(self, endpoints: Sequence[str], findings: Findings, holders: Holders) -> None:
        super().__init__(endpoints, findings)
        self._holders = holders

    def step(self) -> None:
        """Hold the lock once."""
        lock = Lock(self.client, "soak")
        holders = self._holders
        held = lock.acquire(timeout=LOCK_SECONDS)
        if held is None:
            return
        try:
            other, holders.present = holders.present, held
            if other is not None and other.remaining > 0 and held.remaining > 0:
                self.report("two clients hold the lock")
            self._use(held.fence)
        except Fenced:
            self.findings.count("errors: Fenced")
        finally:
            if holders.present is held:
                holders.present = None
            lock.release(held)

    def _use(self, fence: Fence) -> None:
        """Read and write a key. A fenced write succeeds only if the lock is still held."""
        mine = str(fence.create_rev).encode()
        before = int(self.client.get(self.KEY) or 0)
        self.client.set(self.KEY, mine, fence=fence)
        if before >= fence.create_rev:
            self.report(f"the fence {fence.create_rev} was given out after {before}")
        former, self._holders.last_fence = self._holders.last_fence, fence
        if former is not None and former.create_rev < fence.create_rev:
            self._expect_refusal(former)
        self.stopping.wait(PAUSE_SECONDS)
        after = self.client.get(self.KEY)
        self.client.set(self.KEY, mine, fence=fence)
        if after != mine:
            self.report(f"{after!r} was written while the fence {fence.create_rev} was valid")
        self.findings.count("locks held")

    def _expect_refusal(self, former: Fence) -> None:
        try:
            self.client.set(self.KEY, str(former.create_rev).encode(), fence=former)
        except Fenced:
            return
        self.report(f"the fence {former.create_rev} of a former holder was accepted")


class Watcher(NativeWorker):
    """Watches all keys of one writer, and checks that no change is missed, repeated or wrong."""

    def __init__(self, endpoints: Sequence[str], findings: Findings, prefix: str) -> None:
        super().__init__(endpoints, findings)
        self._prefix = prefix
        self._rev = 0
        self._count: int | None = None

    def step(self) -> None:
        """Watch from now on, until the watch has fallen behind the history."""
        self._count = None
        try:
            with self.client.watch(prefix=self._prefix) as watch:
                while not self.stopping.is_set():
                    if (event := watch.next(timeout=0.2)) is not None:
                        self.report(self._check(event))
                        self.findings.count("events watched")
        except Compacted:
            self.findings.count("errors: Compacted")

    def _check(self, event: Event[bytes]) -> str | None:
        key = event.key.decode()
        before = self._rev
        self._rev = event.rev
        if event.rev < before:
            return f"a watch returned revision {event.rev} after {before}"
        if event.value is None:
            is_allowed = event.kind in {"expire", "evict"} and kind_of(key) == EXPIRING
            return None if is_allowed else f"a watch reported `{event.kind}` for {key}"
        if kind_of(key) != COUNTER:
            return None if version_of(event.value) else f"a watch returned a damaged value of {key}"
        last, self._count = self._count, int(event.value)
        is_next = last is None or self._count == last + 1
        return None if is_next else f"a watch returned {self._count} after {last} for {key}"
