"""Looks for one planted bug: with the simulator, seed after seed, and with the tests.

Each search has a process of its own, so that a bug can't damage anything else. A run that doesn't
end counts as noticed: its processor time is limited.
"""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import NamedTuple

from tests.support.paths import ROOT

from .bug import Bug, Planted
from .catalogue import bug_named
from .pytest_plugin import BUG_VARIABLE

SEED_SECONDS_MAX = 15.0
"""Processor time after which a run counts as endless. Without a bug, a run takes about 1 s."""
TEST_SECONDS_MAX = 300.0
"""Time after which the tests count as endless."""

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


_FAILED = re.compile(r"^(?:FAILED|ERROR) (\S+?)(?:\[.*)?(?: - .*)?$", re.MULTILINE)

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
    if exists and run_tests(bug, f"tests/{hint}") == hint:
        return hint
    markers = "(feature or not processes) and not (slow or hypothesis)"
    return run_tests(bug, "-m", markers, *TESTS_OF[bug.area])


def run_tests(bug: Bug, *arguments: str) -> str:
    """Run pytest with a bug planted; return the first test that fails, or an empty string."""
    command = [
        *(sys.executable, "-m", "pytest", "-p", "tests.mutation.pytest_plugin"),
        *("-p", "no:cacheprovider", "--color=no"),
        *("--no-header", "--tb=no", "-q", "-x", *arguments),
    ]
    repeatable = {"RAFTCACHE_TEST_EFFORT": "usual", "PYTHONHASHSEED": "0"}
    environment = {**os.environ, **repeatable, BUG_VARIABLE: bug.name}
    try:
        done = subprocess.run(
            command,
            capture_output=True,
            text=True,
            env=environment,
            cwd=ROOT,
            timeout=TEST_SECONDS_MAX,
            check=False,
        )
    except subprocess.TimeoutExpired:
        return "the tests do not end"
    failed = _FAILED.search(done.stdout)
    if failed:
        return failed[1].removeprefix("tests/")
    return "" if done.returncode == 0 else "the tests do not start"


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
