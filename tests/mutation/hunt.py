"""Looks for one planted bug: with the simulator, seed after seed, and with the tests.

Each search has a process of its own, so that a bug can't damage anything else. A run that doesn't
end counts as noticed: its processor time is limited.
"""

import signal
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import NamedTuple

from tests.support.paths import ROOT

from .bug import Bug, Planted
from .catalogue import bug_named
from .pytest_server import PytestServer

SEED_SECONDS_MAX = 15.0
"""Processor time after which a run counts as endless. Without a bug, a run takes about 1 s."""

TESTS_OF = {
    "raft": ("tests/raftcache/raft", "tests/raftcache/node"),
    "storage": ("tests/raftcache/storage", "tests/raftcache/node"),
    "store": ("tests/raftcache/store", "tests/raftcache/protocol", "tests/raftcache/node"),
    "node": ("tests/raftcache/node", "tests/raftcache/raft"),
    "transport": ("tests/raftcache/transport", "tests/raftcache/node"),
    "protocol": ("tests/raftcache/protocol", "tests/raftcache/node"),
    "client": ("tests/raftcache/client",),
    "gateway": ("tests/raftcache/gateway/redis",),
    "verification": ("tests/orchestrator/verification/simulation",),
}
"""The tests of each package, the most specific ones first."""

Runner = Callable[[int], str]
"""Runs one seed; returns what failed, or an empty string."""


class Catch(NamedTuple):
    """The seed that noticed a bug, and what failed; 0 and an empty string if none did."""

    seed: int
    failure: str


def hunt_by_seeds(name: str, run: Runner, seeds: Iterable[int]) -> Catch:
    """Run seeds with a bug planted until one fails.

    A seed that fails without the bug, too, proves nothing and is passed over.
    """
    for seed in seeds:
        planted = Planted(bug_named(name))
        try:
            failure = _run_bounded(run, seed)
        finally:
            planted.remove()
        if failure and not _run_bounded(run, seed):
            return Catch(seed, failure)
    return Catch(0, "")


def hunt_by_tests(bug: Bug, hint: str = "") -> str:
    """Run the unit tests with a bug planted; return the first that fails, or an empty string.

    ``hint`` is a test that has noticed the bug before. It runs first, alone, which takes seconds.
    It may be marked as slow; the search after it leaves such tests out. It also leaves out those
    with random examples, which notice a bug only in some runs.
    """
    exists = hint and (ROOT / "tests" / hint.partition("::")[0]).exists()
    markers = "not (slow or hypothesis)"
    if bug.area != "gateway":  # Many tests of the gateway need its processes.
        markers += " and not processes"
    with PytestServer() as server:
        if exists and server.run_tests(bug, f"tests/{hint}") == hint:
            return hint
        return server.run_tests(bug, "-m", markers, *TESTS_OF[bug.area])


def _run_bounded(run: Runner, seed: int) -> str:
    try:
        with _processor_time(SEED_SECONDS_MAX):
            return run(seed)
    except _EndlessError:
        return "a run does not end"
    except Exception as error:  # noqa: BLE001 - any exception shows the bug
        first, *_ = str(error).splitlines() or [""]
        return f"{type(error).__name__}: {first}" if first else type(error).__name__


class _EndlessError(BaseException):
    """No ``except Exception`` of the changed program may catch it."""


@contextmanager
def _processor_time(seconds: float) -> Iterator[None]:
    """Raise an exception when this much processor time is spent."""

    def stop(_number: int, _frame: FrameType | None) -> None:
        raise _EndlessError

    before = signal.signal(signal.SIGVTALRM, stop)
    signal.setitimer(signal.ITIMER_VIRTUAL, seconds)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, before)
