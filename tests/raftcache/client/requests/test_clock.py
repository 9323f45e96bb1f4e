"""The client uses only clocks that tools such as freezegun do not change."""

import ast
import time
from datetime import UTC, datetime

import pytest
import time_machine
from freezegun import freeze_time

from raftcache.client.requests import clock
from tests.support.paths import ROOT

PAST = datetime(2001, 1, 1, tzinfo=UTC)
OTHER_CLOCKS = (
    "time.",
    "datetime.datetime.now",
    "queue.",
    "sched.",
    "concurrent.futures.",
    "threading.Barrier",
    "threading.BoundedSemaphore",
    "threading.Semaphore",
)
"""Prefixes of the names that use a clock which freezegun replaces, directly or for timeouts."""
METHODS_WITH_OTHER_CLOCKS = {"call_at", "time", "timeout_at", "wait_for"}
"""Methods of conditions and event loops that use a clock which freezegun replaces."""
ALLOWED = {"time.sleep", "queue.Empty", "queue.SimpleQueue", "asyncio.wait_for"}


def uses_of_other_clocks(source):
    nodes = list(ast.walk(ast.parse(source)))
    names = {ast.unparse(node) for node in nodes if isinstance(node, ast.Attribute)}
    for node in nodes:
        if isinstance(node, ast.ImportFrom) and not node.level:
            names.update(f"{node.module}.{alias.name}" for alias in node.names)
    modules = {
        alias.name for node in nodes if isinstance(node, ast.Import) for alias in node.names
    } | {node.module for node in nodes if isinstance(node, ast.ImportFrom) and not node.level}
    prefixes = tuple(name for name in OTHER_CLOCKS if name.startswith(tuple(modules)))
    found = {name for name in names if name.startswith(prefixes)}
    for node in nodes:
        if (
            isinstance(node, ast.Call)
            and getattr(node.func, "attr", "") in METHODS_WITH_OTHER_CLOCKS
        ):
            found.add(ast.unparse(node.func))
    return sorted(found - ALLOWED)


@pytest.mark.slow
def test_only_one_module_of_the_client_reads_a_clock():
    paths = [*ROOT.glob("raftcache/client/**/*.py"), *ROOT.glob("raftcache/integrations/*.py")]

    found = {path.name: uses for path in paths if (uses := uses_of_other_clocks(path.read_text()))}

    assert uses_of_other_clocks((ROOT / "raftcache/common/system/clocks.py").read_text())
    assert found == {}


@pytest.mark.parametrize(
    "source",
    [
        "import time; time.monotonic()",
        "from time import perf_counter",
        "import queue; queue.Queue()",
        "from threading import Semaphore",
        "condition.wait_for(is_done, 1)",
        "loop.call_at(deadline, end)",
    ],
)
def test_the_search_finds_other_clocks(source):
    assert uses_of_other_clocks(source)


@pytest.mark.parametrize("freeze", [freeze_time, time_machine.travel])
@pytest.mark.parametrize("read", [clock.now_s, clock.since_boot_s, clock.now_ms])
def test_a_freeze_changes_no_clock_of_the_client(freeze, read):
    before = read()
    with freeze(PAST, tick=False):
        assert time.time() == PAST.timestamp()
        during = read()

    assert before < during < read()
