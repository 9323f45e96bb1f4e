"""What all tests stand on, wherever they are run from."""

import os
import signal
from collections import Counter, defaultdict
from contextlib import ExitStack
from unittest.mock import patch

import pytest
from hypothesis import HealthCheck, settings

from orchestrator.hosting.lifecycle import new_cluster
from orchestrator.hosting.processes.ports import reserve_ports
from tests.support.effort import scaled

# How long an example takes says nothing but how busy the host is.
settings.register_profile(
    "any host",
    max_examples=scaled(100),
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.load_profile("any host")

# A shell without job control starts `bin/test &` with Ctrl-C ignored, and so would be whatever a
# test starts: none of it would ever hear the interrupts that some tests are about.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

# The same shell also ignores SIGQUIT for it.
if signal.getsignal(signal.SIGQUIT) is signal.SIG_IGN:
    signal.signal(signal.SIGQUIT, signal.SIG_DFL)

# `nohup bin/test` ignores hangups, and so would what tests start and hang up on. A handler does as
# nothing here, and is no longer there in a child: that hears them.
if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
    signal.signal(signal.SIGHUP, lambda _number, _frame: None)

# `bin/cluster run -- bin/test` names its cluster for all commands; tests have their own.
os.environ.pop("RAFTCACHE_FILE", None)
os.environ.pop("RAFTCACHE_ENDPOINTS", None)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol():
    """Keep the ports of clusters that a test creates reserved until it has ended.

    Otherwise a test in another process could take them between `down` and `up`.
    """

    def reserve(*arguments, **named):
        reservation = reserve_ports(*arguments, **named)
        if reservation is not None:
            kept.enter_context(reservation._socket.dup())
        return reservation

    with ExitStack() as kept, patch.object(new_cluster, "reserve_ports", reserve):
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item, nextitem):
    """Stop shared clusters that the next test does not use.

    Idle clusters of several workers would take most of the CPU time of a small host.
    """
    pool = item.funcargs.get("_raft_cluster_pool")
    try:
        return (yield)
    finally:
        if pool is not None and "raft_cluster" not in getattr(nextitem, "fixturenames", ()):
            pool.stop_idle()


def pytest_itemcollected(item: pytest.Item) -> None:
    """Let tests that share a fixture run in the same process, which sets it up once.

    ``--dist loadgroup`` distributes all others one by one.
    """
    scopes = {
        definitions[-1].scope
        for definitions in item._fixtureinfo.name2fixturedefs.values()
        if definitions[-1].func.__module__.startswith(("tests.", "orchestrator."))
    }
    if "package" in scopes:
        item.add_marker(pytest.mark.xdist_group(str(item.path.parent)))
    elif scopes & {"module", "session"}:
        item.add_marker(pytest.mark.xdist_group(str(item.path)))


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Run only some cases of each parametrized test in ``bin/test --quick``."""
    if os.environ.get("RAFTCACHE_TEST_CASES") != "few":
        return
    cases = Counter(item.nodeid.partition("[")[0] for item in items)
    seen: defaultdict[str, int] = defaultdict(int)
    kept, left_out = [], []
    for item in items:
        test = item.nodeid.partition("[")[0]
        seen[test] += 1
        (kept if seen[test] <= scaled(cases[test]) else left_out).append(item)
    config.hook.pytest_deselected(items=left_out)
    items[:] = kept
