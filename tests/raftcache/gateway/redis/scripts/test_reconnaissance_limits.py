"""When reconnaissance runs start and end. The scripts are Python functions in this process."""

import itertools
import mmap
import os

import pytest

from raftcache.gateway.redis.scripts.messages import Finished, Mode, Progress, Run, Script
from raftcache.gateway.redis.scripts.sandbox import runs
from raftcache.gateway.redis.scripts.sandbox.prefetch import fetched, read_ahead
from raftcache.gateway.redis.scripts.sandbox.reconnaissance import forks, reconnaissance
from raftcache.gateway.redis.scripts.sandbox.reconnaissance.reconnaissance import (
    MISS_DISTANCE_MAX,
    MISSES_MIN,
)

pytestmark = pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")


def shared_integers():
    return memoryview(mmap.mmap(-1, Progress.BYTES)).cast("I")


class Process:
    """Runs scripts on a database in which each key contains its own name."""

    def __init__(self):
        self.fork_count = 0
        self.value_bytes = 0
        self.keys = []
        self.progress = shared_integers()
        self._requests = shared_integers()

    @property
    def request_count(self):
        """The requests to the gateway, including any requests of child processes."""
        return self._requests[0]

    def run(self, *scripts, arguments=()):
        def evaluate(_source, task, calls, _seconds):
            scripts[int(task.digest)](lambda text: calls.call(text.encode().split()))

        sources = dict.fromkeys(map(str, range(len(scripts))), b"")
        tasks = [[Script(digest, 0, [], list(arguments), is_read_only=False)] for digest in sources]
        run = Run(tasks, sources, [], [], [], 1 << 20, may_write=True)
        run.mode, run.databases = Mode.SNAPSHOT, [0]
        self.progress[Progress.LIMIT] = len(scripts)
        ending = runs.run_group(run, self._ask, evaluate, self.progress)
        assert isinstance(ending, Finished), ending

    def _ask(self, request):
        self._requests[0] += 1
        keys = [operation["key"] for operation in getattr(request, "operations", ())]
        self.keys += keys
        values = [key.rpartition(b"/")[2].ljust(self.value_bytes) for key in keys]
        return [{"ok": True, "found": True, "mod_rev": 1, "value": value} for value in values]


@pytest.fixture
def process(monkeypatch):
    process, fork = Process(), os.fork

    def counted_fork():
        process.fork_count += 1
        return fork()

    monkeypatch.setattr(os, "fork", counted_fork)
    monkeypatch.setattr(read_ahead, "UNUSED_LISTINGS_MAX", 0)
    monkeypatch.setattr(reconnaissance, "CPU_SECONDS", 60)
    monkeypatch.setattr(reconnaissance, "CPU_SECONDS_MAX", 60)
    return process


def reading(count, after_each=lambda _call: None, after_guess=lambda _call: None):
    def script(call):
        for number in range(count):
            if int(call(f"GET {number}")) != number:
                after_guess(call)
            after_each(call)

    return script


@pytest.mark.parametrize(("count", "forks"), [(MISSES_MIN, 0), (MISSES_MIN + 1, 1), (1_000, 1)])
def test_reconnaissance_starts_after_several_misses(process, count, forks):
    process.run(reading(count))

    assert (process.fork_count, len(process.keys)) == (forks, count)


@pytest.mark.parametrize(("between", "forks"), [(MISS_DISTANCE_MAX - 1, 1), (MISS_DISTANCE_MAX, 0)])
def test_rare_misses_start_no_reconnaissance(process, between, forks):
    process.run(reading(20, lambda call: [call("GET 0") for _ in range(between)]))

    assert process.fork_count == forks


def test_keys_that_patterns_predict_start_no_reconnaissance(process):
    def script(call):
        for number, suffix in itertools.product(range(100, 400), "abcdefghij"):
            call(f"GET job:{number}:{suffix}")

    process.run(script, arguments=[b"%d" % number for number in range(100, 400)])

    assert process.fork_count == 0


@pytest.mark.slow
@pytest.mark.parametrize("counts", [False, True], ids=["one wrong key", "many wrong keys"])
def test_reconnaissance_becomes_rare_while_each_key_depends_on_the_last_value(process, counts):
    def script(call):
        number = 0
        for step in range(1_000):
            number = int(call(f"GET {number + 1 + step * counts}"))

    process.run(script)

    assert process.fork_count <= 8


@pytest.mark.slow
def test_a_long_loop_is_covered_by_several_runs(process, monkeypatch):
    monkeypatch.setattr(reconnaissance, "FINDINGS_MAX", 100 - MISSES_MIN)

    process.run(reading(1_000))

    assert (process.fork_count, process.request_count) == (10, 10 * (MISSES_MIN + 1) + 1)


def test_reports_that_fill_the_shared_memory_are_used(process, monkeypatch):
    monkeypatch.setattr(forks, "REPORT_BYTES", 2_000)

    process.run(reading(200))

    assert process.fork_count > 1
    assert process.request_count < 50


def test_wrong_findings_with_large_values_are_not_all_fetched(process):
    process.value_bytes = fetched.GUESSED_BYTES // 50

    process.run(reading(10, after_guess=reading(1_000)))

    assert len(process.keys) <= MISSES_MIN + fetched.FETCH_KEYS


def test_a_script_works_if_the_process_cannot_fork(process, monkeypatch):
    def refuse():
        raise BlockingIOError

    monkeypatch.setattr(os, "fork", refuse)

    process.run(reading(50))

    assert len(process.keys) == 50


def test_the_child_sends_no_request(process):
    process.run(reading(50, after_guess=lambda call: call("INFO")))

    assert process.request_count == MISSES_MIN + 2  # The last request has the reply.


def test_no_key_outside_the_databases_of_a_large_transaction_is_fetched(process):
    process.run(reading(50, after_guess=lambda call: call("SELECT 1")))

    assert all(key.startswith(b"redis/0/") for key in process.keys)


def test_the_gateway_does_not_see_the_progress_of_the_child(process):
    seen = set()

    process.run(reading(50, lambda _: seen.add(process.progress[Progress.TRANSACTION])), reading(1))

    assert seen == {0}
