"""Virtual time, the clocks of the nodes, and the trace of a run.

Only the scheduler advances time. Actions with equal times run in the order in which they were
added. So a run depends on its input only.
"""

from collections import Counter, deque
from collections.abc import Callable
from hashlib import blake2b
from heapq import heappop, heappush

FIRST_MS = 1_000
"""The time that a new clock shows."""
NORMAL_RATE = 1_000
TRACE_LINES = 200


class Scheduler:
    """A queue of actions, and the present time in microseconds."""

    def __init__(self) -> None:
        self.now_us = 0
        self.slept_ms = 0
        """For how long all hosts were suspended. ``now_us`` does not count that."""
        self.has_exact_clocks = True
        """Whether no monotonic clock has had another rate, or has jumped."""
        self._heap: list[tuple[int, int, Callable[[], object]]] = []
        self._count = 0

    @property
    def true_us(self) -> int:
        """The time since the start of the run, with all sleep."""
        return self.now_us + self.slept_ms * 1_000

    @property
    def true_ms(self) -> int:
        """The same in whole milliseconds."""
        return self.true_us // 1_000

    @property
    def now_ms(self) -> int:
        """The time in whole milliseconds."""
        return self.now_us // 1_000

    def after(self, delay_us: int, action: Callable[[], object]) -> None:
        """Run ``action`` after ``delay_us``."""
        assert delay_us >= 0, "time only goes forward"
        self._count += 1
        heappush(self._heap, (self.now_us + delay_us, self._count, action))

    def step(self) -> bool:
        """Run the next action; return False if there is none."""
        if not self._heap:
            return False
        self.now_us, _, action = heappop(self._heap)
        action()
        return True

    def run_us(self, duration_us: int) -> None:
        """Run all actions that are due within ``duration_us``."""
        end_us = self.now_us + duration_us
        while self._heap and self._heap[0][0] <= end_us:
            self.step()
        self.now_us = max(self.now_us, end_us)  # An action may itself have let time pass.


class Clock:
    """The clock of one process. It may run fast or slowly, change its rate, and jump ahead.

    It replaces ``CLOCK_MONOTONIC``, so it never goes back.

    Args:
        scheduler: has the true time.
        rate: the clock's rate, in thousandths.
    """

    def __init__(self, scheduler: Scheduler, rate: int = NORMAL_RATE) -> None:
        self._scheduler = scheduler
        self._rate = rate
        self._since_us = scheduler.now_us
        self._shown_us = FIRST_MS * 1_000
        scheduler.has_exact_clocks &= rate == NORMAL_RATE

    def now_us(self) -> int:
        """Return the clock's time in microseconds."""
        passed_us = self._scheduler.now_us - self._since_us
        return self._shown_us + passed_us * self._rate // NORMAL_RATE

    def now_ms(self) -> int:
        """Return the clock's time in whole milliseconds."""
        return self.now_us() // 1_000

    def wait_us(self, until_ms: int) -> int:
        """Return the true time until the clock shows ``until_ms``."""
        return 1 + max(0, until_ms - self.now_ms()) * 1_000 * NORMAL_RATE // self._rate

    def set(self, *, rate: int | None = None, jump_ms: int = 0) -> None:
        """Change the rate, or jump ahead, as after a host was suspended."""
        if rate is not None:
            self._shown_us, self._since_us = self.now_us(), self._scheduler.now_us
            self._rate = rate
        self._shown_us += jump_ms * 1_000
        self._scheduler.has_exact_clocks &= self._rate == NORMAL_RATE and not jump_ms


class Trace:
    """The last lines of a run, counters, and a hash of all events.

    Every event of a run is added here, and nothing else enters the hash. So two runs with one hash
    were the same run. The trace has no influence on the run.

    Args:
        scheduler: has the time.
        verbose: keep more lines, with one for each message.
    """

    def __init__(self, scheduler: Scheduler, *, verbose: bool = False) -> None:
        self.verbose = verbose
        self.events = 0
        """The number of events: frames, requests, ticks and disk results that nodes received,
        replies that clients received, finished disk jobs, and faults."""
        self.lines: deque[str] = deque(maxlen=None if verbose else TRACE_LINES)
        self.faults: Counter[str] = Counter()
        """The injected faults, by kind."""
        self.points: Counter[str] = Counter()
        """The crash points at which something was forced."""
        self.counts: Counter[str] = Counter()
        """Other counters: elections, snapshots, replies."""
        self._scheduler = scheduler
        self._hash = blake2b(digest_size=8)

    def note(self, line: str) -> None:
        """Add a line, to explain a failure."""
        self.message(line)
        self._hash.update(self.lines[-1].encode())

    def message(self, line: str) -> None:
        """Add a line about a message, whose content is in the hash already."""
        self.lines.append(f"{self._scheduler.now_us:>10} {line}")

    def event(self, mark: bytes) -> None:
        """Count an event; ``mark`` distinguishes it from others at the same time."""
        self.events += 1
        self._hash.update(b"%d " % self._scheduler.now_us + mark)

    @property
    def trace_hash(self) -> str:
        """The hash of all events so far, 16 hexadecimal digits."""
        return self._hash.hexdigest()
