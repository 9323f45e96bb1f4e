"""Runs the client's tests with threads on a Python without the GIL."""

import subprocess

import pytest

from tests.support.paths import ROOT
from tests.support.programs import free_threaded_python

FILES = [
    "connections/test_background_failures.py",
    "connections/test_cleanups.py",
    "connections/test_closing.py",
    "connections/test_exactly_once.py",
    "connections/test_threads.py",
    "connections/test_worker.py",
    "locks/test_lock_objects.py",
    "locks/test_locks.py",
    "near/test_cache.py",
    "near/test_many_caches.py",
    "recipes/test_waiting_callers.py",
    "test_queued_writes.py",
    "test_shared_by_threads.py",
    "test_watch.py",
]
SELECTION = "not replies and not (async and namespace) and not fork_in_c"
"""Skips some variants to save time, and the tests that fork in C.

After a fork, a free-threaded Python needs its fork handlers to discard the state of other threads.
"""
PROGRAM = """
import sys
import msgspec, pytest, zmq
import raftcache.client

assert not sys._is_gil_enabled(), "an import has enabled the GIL"
code = pytest.main(sys.argv[1:])
assert not sys._is_gil_enabled(), "a test has enabled the GIL"
sys.exit(code)
"""


@pytest.mark.processes
@pytest.mark.parametrize("file", FILES)
def test_the_client_works_without_the_gil(tmp_path, file):
    options = ["-v", "-x", "-p", "no:cacheprovider", f"--basetemp={tmp_path}", "--timeout=90"]
    options += ["-m", "not processes", "-k", SELECTION]

    # -E ignores PYTHON_GIL=0, which would hide a module that needs the GIL.
    done = subprocess.run(
        [free_threaded_python(), "-E", "-c", PROGRAM, *options, f"tests/raftcache/client/{file}"],
        cwd=ROOT,
        check=False,
    )

    assert done.returncode == 0
