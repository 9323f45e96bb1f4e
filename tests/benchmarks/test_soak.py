"""A full cache under faults stays within its bounds, and the checks of the soak notice errors."""

import subprocess
import sys
from collections import deque

import msgspec
import pytest

from benchmarks.cache_soak import backups
from benchmarks.cache_soak.backlog import ExpectedBacklog
from benchmarks.cache_soak.collection_types import TYPES
from benchmarks.cache_soak.collector import Expected
from benchmarks.cache_soak.expected import ExpectedCounter, ExpectedValues, value_of, version_of
from benchmarks.cache_soak.usage import memory_of
from raftcache.store.collections.actions import Pop
from tests.raftcache.store.elements import Store, push, write
from tests.support.skips import needs_linux

PERMANENT, EXPIRING = "w0/permanent/1", "w0/expiring/1"
SMALL = (
    *("--workload", "cache", "--cache", "16MiB", "--callers", "2"),
    *("--settings", "storage: {segment: 1MiB, snapshot_wal: 4MiB}"),
    *("--settings", "raft: {election_timeout: 1s-2s}"),  # A busy host causes no elections.
)


def soak(folder, *arguments, before=""):
    """Run the benchmark, after the statements ``before``; return its process and its result."""
    program = f"{before}\nimport runpy; runpy.run_module('benchmarks', run_name='__main__')"
    command = [sys.executable, "-P", "-c", program, "soak", *SMALL, "--out", folder, *arguments]
    # pytest captures the progress on stderr, and so can show it after a timeout.
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    return done, msgspec.json.decode((folder / "soak.json").read_bytes())


@pytest.mark.processes
@pytest.mark.timeout(400)
def test_a_full_cache_under_faults_stays_within_its_bounds_and_loses_nothing(tmp_path):
    # Each fault lasts until a large transaction commits, so long pauses would prolong this run.
    short = "from benchmarks.cache_soak import transactions\ntransactions.PAUSE_SECONDS_MAX = 1.5"

    done, result = soak(tmp_path, "--minutes", "0.1", before=short)

    assert (done.returncode, result["violations"]) == (0, [])
    assert {(fault["kind"], fault["role"]) for fault in result["faults"]} == {
        (kind, role) for kind in ("killed", "paused") for role in ("leader", "follower")
    }
    assert len(result["backups"]) == 5
    assert result["counts"]["collections read and compared"] > 0
    assert result["counts"]["backlog pushes refused"] > 0
    assert result["counts"]["job elements popped"] >= result["counts"]["job elements pushed"] > 0
    assert result["counts"]["stream entries delivered"] > result["counts"]["stream entries added"]
    for usage in (result["memory"], result["disk"]):
        assert [max(peaks) > 16 for peaks in usage["peaks_mib"].values()] == [True] * 3
    assert (tmp_path / "soak.svg").read_text().count("<polyline") == 6


@pytest.mark.processes
def test_use_beyond_a_formula_ends_the_soak_with_exit_code_1(tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))  # The logs of a run that fails are kept.
    tiny = (
        "from benchmarks.cache_soak import run\nrun.memory_bytes = run.disk_bytes = lambda _: 1024"
    )

    done, result = soak(tmp_path, "--volumes", "none", before=tiny)

    assert done.returncode == 1
    assert result["volume_gib"] is None
    for what in ("MiB of memory", "MiB of disk space"):
        assert sum(what in violation for violation in result["violations"]) == 3
        assert what in done.stdout


def test_a_backup_may_have_a_delivered_pop_but_no_damaged_value(tmp_path, monkeypatch):
    store, jobs, held = Store(), b"redis/15/jobs", b"redis/held/1"
    monkeypatch.setattr(backups, "_restore", lambda _: store.machine)
    store(push(jobs, b"job"))
    store(write(jobs, "list", Pop(), hold=held), session=store.open_session(1_000), seq=1)
    assert store(op="expire", key=held, ttl_ms=60_000)["found"]
    assert backups.check(tmp_path, {}) is None

    store(op="set", key=EXPIRING, value=b"damaged", ttl_ms=60_000)

    assert backups.check(tmp_path, {}) == f"a backup has a damaged value of {EXPIRING}"


@needs_linux
def test_the_peak_of_memory_includes_what_was_freed_between_samples():
    size = 64 * 2**20
    # A new process, because this one could reuse memory that earlier tests have freed.
    program = f"print(len(b'x' * {size}), flush=True); input()"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", program], **pipes) as process:
        assert int(process.stdout.readline()) == size
        now, peak = memory_of(process.pid)
        process.communicate(b"\n")

    assert 0 < now < size <= peak


@pytest.mark.parametrize("size", [100, 2**20])
def test_a_changed_or_truncated_value_has_no_version(size):
    value = value_of(7, size)

    assert (len(value), version_of(value)) == (size, 7)
    assert version_of(value[:-1]) is None
    assert version_of(value[:-1] + bytes([value[-1] ^ 1])) is None


@pytest.mark.parametrize(
    ("key", "reads", "error"),
    [
        (EXPIRING, [2, 2, None, None], None),
        (EXPIRING, [2, 3, 3], None),
        (EXPIRING, [1], "has version 1 instead of 2"),
        (EXPIRING, [3, 2], "has version 2 instead of 3"),
        (EXPIRING, [None, 2], "has version 2 instead of none"),
        (PERMANENT, [None], "has no time to live, and is lost"),
    ],
)
def test_a_read_may_return_the_last_acknowledged_or_an_unanswered_write(key, reads, error):
    expected = ExpectedValues()
    expected.on_acknowledged(key, 1)
    expected.on_acknowledged(key, 2)
    expected.on_unanswered(key, 3)

    *first, last = [expected.check(key, read and value_of(read, 100)) for read in reads]

    assert (any(first), last) == (False, error and f"{key} {error}")


@pytest.mark.parametrize(
    ("values", "error"),
    [([1, 2, 4, 5], ""), ([1, 1], "are lost"), ([1, 4], "twice"), ([2, 4], "twice")],
)
def test_a_counter_may_skip_one_value_for_each_unanswered_increment(values, error):
    counter = ExpectedCounter("w0/counter/0")
    counter.on_unanswered()

    *first, last = [counter.check(value, added=1) for value in values]

    assert not any(first)
    assert error in last if error else last is None


@pytest.mark.parametrize("kind", TYPES)
@pytest.mark.parametrize(
    ("may_vanish", "reads", "error"),
    [
        (True, [[1, 2], [], []], None),
        (True, [[1, 3]], "has other elements than were written"),
        (True, [[2]], "has other elements than were written"),
        (True, [[], [1, 2]], "has other elements than were written"),
        (False, [[]], "has 0 elements, not 2"),
    ],
)
def test_a_collection_has_what_was_written_or_vanishes_whole(kind, may_vanish, reads, error):
    expected = Expected("key", TYPES[kind], deque([1, 2]), may_vanish)

    *first, last = [expected.check_content(TYPES[kind].content(read)) for read in reads]

    assert (any(first), last) == (False, error and f"key {error}")


@pytest.mark.parametrize(
    ("found", "is_right"),
    [
        ([1, 2, 4], True),
        ([1, 4], True),
        ([], False),
        ([4], False),
        ([1, 1], False),
        ([1, 3, 4], False),
        ([1, 4, 5], False),
    ],
)
def test_the_backlog_has_every_accepted_job_in_order_and_no_refused_job(found, is_right):
    backlog = ExpectedBacklog()
    backlog.accepted.extend([1, 4])
    backlog.uncertain.add(2)

    assert (backlog.take(found) is None) == is_right
