"""The load of ``load.work_queue``: producers that fill the cache with jobs, and their workers.

A watch records which claims expire, because these count as attempts although no worker may have
seen the job.
"""

import asyncio
import itertools
import math
import random
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from threading import Event
from typing import Any, Final, TypeAlias

import msgspec

from raftcache.client import AsyncClient, Client, Compacted, DefiniteError, OverQuota, RequestError

from ...checker.work_queue import Attempt, Put, QueueHistory, check_work_queue
from ..injection.process_pool import ProcessPool
from ..scenario import Load
from .queue_worker import MAX_ATTEMPTS, QUEUE, RESULTS, RETRY_DELAY_S, job_value, name_of

JOB_BYTES_MIN: Final = 100
JOB_BYTES_MAX: Final = 500_000
FAILURES: Final = (*[0] * 12, 1, 1, MAX_ATTEMPTS - 1, MAX_ATTEMPTS)
"""How many attempts of a job fail; one of these numbers is drawn for each job."""
SET_ASIDE_BYTES_MAX: Final = 2_000
"""A job that always fails stays in the cache, so it is small."""
FULL_PAUSE_S: Final = 0.7
STEADY_PAUSE_S: Final = 0.15
SHORT_TIMEOUT_S: Final = 0.1
_POLL_S: Final = 0.1
END_S: Final = 60.0
"""How long the cache may take to fill, and the queue may go without becoming shorter."""
_CLAIMS: Final = f"queue/{QUEUE}/state/claims/".encode()
_END_KEY: Final = _CLAIMS + b"end"
_Putting: TypeAlias = Callable[..., Awaitable[int]]

KINDS: Final = {"blocking-worker": "blocking", "asyncio-worker": "asyncio"}
"""The client of each worker, by its name."""
PROGRAM: Final = ("-m", f"{__package__}.queue_worker")


class WorkerPool(ProcessPool):
    """A worker for each client. They append to ``attempts.jsonl`` and their logs in ``logs``."""

    def __init__(self, endpoints: Sequence[str], timeout_s: float, logs: Path) -> None:
        arguments = (",".join(endpoints), str(timeout_s))
        programs = {name: (*PROGRAM, kind, *arguments) for name, kind in KINDS.items()}
        super().__init__(programs, logs, logs / "attempts.jsonl")

    def attempts(self) -> list[Attempt]:
        """Return all attempts, after :meth:`stop`."""
        return msgspec.json.Decoder(Attempt).decode_lines(self._output.read_bytes())


class QueueVerdict(msgspec.Struct, frozen=True):
    """The result of the check."""

    done: int = 0
    set_aside: int = 0
    violations: tuple[str, ...] = ()
    doubts: tuple[str, ...] = ()


class QueueLoad:
    """The work queue of a load, from :meth:`start` to :meth:`stop`; inactive if not configured."""

    def __init__(self, load: Load, endpoints: Sequence[str], *, seed: int, logs: Path) -> None:
        self._load = load
        self._endpoints = list(endpoints)
        self._seed = seed
        self._stop = Event()
        self._full = Event()
        self._pool = ThreadPoolExecutor(2, "work queue")
        self._observer: Client[bytes] | None = None
        self._watched_rev = 0
        self.workers = WorkerPool(endpoints, load.timeout_ms / 1_000, logs)
        self.history = QueueHistory(MAX_ATTEMPTS)

    def start(self) -> None:
        """Start the watch and the producers, and the workers once the cache is full."""
        if not self._load.work_queue_bytes:
            return
        self._observer = Client(self._endpoints, timeout=END_S, key="")
        self._watching = self._pool.submit(self._watch, self._observer)
        self._producing = self._pool.submit(asyncio.run, self._run_producers())
        self._full.wait(END_S)
        for name in KINDS:
            self.workers.restore(name)

    def stop(self) -> None:
        """Stop the workers, the producers and the watch. Repeated calls are harmless."""
        self._stop.set()
        self.workers.stop()
        if self._observer is not None:
            self._observer.close()
        self._pool.shutdown()

    def end(self) -> QueueVerdict:
        """Stop the producers, let the workers drain the queue, and check all jobs."""
        if (cache := self._observer) is None:
            return QueueVerdict()
        self._stop.set()
        self._producing.result()
        history = self.history
        try:
            left = self._drain(cache)
            violations = self.workers.stop()
            if left and not violations:
                violations = [f"the workers can't drain it; jobs left: {left:,}"]
            history.attempts = self.workers.attempts()
            failed = cache.queue(QUEUE).failed(len(history.puts))
            history.set_aside = {name_of(job.value): job.id for job in failed}
            results = cache.items(RESULTS, as_str=True, snapshot=False)
            history.results = {key.removeprefix(RESULTS): int(count) for key, count in results}
            cache.set(_END_KEY, b"", bind=True)  # a full cache has room for bound keys
            self._watching.result(END_S)
        except (RequestError, TimeoutError) as error:
            return QueueVerdict(doubts=(f"the jobs could not be checked: {error!r}",))
        return QueueVerdict(
            len(history.results),
            len(history.set_aside),
            tuple(
                f"work queue: {violation}" for violation in violations or check_work_queue(history)
            ),
            () if self._full.is_set() else ("the jobs did not fill the cache",),
        )

    def _drain(self, cache: Client[bytes]) -> int:
        """Wait while the queue becomes shorter; return the number of jobs that are left."""
        left = None
        deadline = 0.0
        while True:
            stats = cache.queue(QUEUE).stats()
            if stats.waiting + stats.claimed != left:
                left = stats.waiting + stats.claimed
                deadline = time.monotonic() + END_S
            if not left or time.monotonic() > deadline or self.workers.has_failed():
                return left or 0
            time.sleep(_POLL_S)

    def _watch(self, cache: Client[bytes]) -> None:
        claim_revs: dict[bytes, int] = {}
        from_rev = 1
        while True:
            try:
                for event in cache.watch(prefix=_CLAIMS, from_rev=from_rev):
                    self._watched_rev = from_rev = event.rev
                    if event.key == _END_KEY:
                        return
                    if event.kind == "set":
                        claim_revs.setdefault(event.key, event.rev)
                    elif (rev := claim_revs.pop(event.key, 0)) and event.kind == "expire":
                        job_id = int(event.key.removeprefix(_CLAIMS))
                        self.history.expired.setdefault(job_id, set()).add(rev)
            except Compacted as error:
                self.history.gaps.append((from_rev, error.extra["oldest"]))
                from_rev = error.extra["oldest"]

    async def _run_producers(self) -> None:
        options: dict[str, Any] = {"timeout": self._load.timeout_ms / 1_000, "key": ""}
        with Client(self._endpoints, **options) as blocking:
            put: Callable[..., int] = blocking.queue(QUEUE).put
            async with AsyncClient(self._endpoints, **options) as other:
                await asyncio.gather(
                    self._fill("b", partial(asyncio.to_thread, put)),
                    self._fill("a", other.queue(QUEUE).put),
                    self._add_steadily("c", partial(asyncio.to_thread, put)),
                    self._add_steadily("d", other.queue(QUEUE).put),
                )

    async def _fill(self, producer: str, put: _Putting) -> None:
        """Add jobs of all sizes. If one does not fit, fill the rest of the cache, and pause."""
        chance = random.Random(f"{self._seed}: producer {producer}")
        fits = partial(self._add_job, _names(producer), chance, put)
        while not self._stop.is_set():
            size = draw_job_bytes(chance)
            if not await fits(size):
                while size > JOB_BYTES_MIN and not self._stop.is_set():
                    await fits(size := max(JOB_BYTES_MIN, size // 2))
                self._full.set()
                await asyncio.sleep(FULL_PAUSE_S)

    async def _add_steadily(self, producer: str, put: _Putting) -> None:
        """Add small jobs also to a full cache, with so little time that a lost request is final."""
        chance = random.Random(f"{self._seed}: producer {producer}")
        names = _names(producer)
        while not self._stop.is_set():
            await self._add_job(names, chance, partial(put, timeout=SHORT_TIMEOUT_S), JOB_BYTES_MIN)
            await asyncio.sleep(STEADY_PAUSE_S)

    async def _add_job(
        self, names: Iterator[str], chance: random.Random, put: _Putting, size: int
    ) -> bool:
        """Try to add a job, and record the outcome. False: the cache has no room for it."""
        name = next(names)
        failures = chance.choice(FAILURES)
        failures -= failures == MAX_ATTEMPTS and size > SET_ASIDE_BYTES_MAX
        record = self.history.puts[name] = Put(self._watched_rev)
        try:
            await put(job_value(name, size, failures), delay=chance.choice((0, RETRY_DELAY_S)))
            record.outcome = "accepted"
        except RequestError as error:
            record.outcome = "refused" if isinstance(error, DefiniteError) else "unknown"
            return not isinstance(error, OverQuota)
        return True


def draw_job_bytes(chance: random.Random) -> int:
    """Draw the size of a job; each order of magnitude is as likely as the others."""
    return round(JOB_BYTES_MIN * math.pow(JOB_BYTES_MAX / JOB_BYTES_MIN, chance.random()))


def _names(producer: str) -> Iterator[str]:
    return (f"{producer}{number}" for number in itertools.count(1))
