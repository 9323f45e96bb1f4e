"""Settings and hooks for all tests."""

import os
import signal

import pytest
from hypothesis import HealthCheck, settings

from tests.support.effort import TRIES_NEW_EXAMPLES, scaled
from tests.support.host_memory import LARGE_HOST

pytest_plugins = [
    "tests.support.durations",
    "tests.support.garbage_collection",
    "tests.support.hangs",
    "tests.support.isolation",
    "tests.support.ports",
    "tests.support.selection",
    "tests.support.shuffle",
    "tests.support.skips",
    "tests.support.turns",
]

# The time of an example only tells how busy the host is.
settings.register_profile(
    "any host",
    max_examples=scaled(100),
    derandomize=not TRIES_NEW_EXAMPLES,
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.load_profile("any host")

# A shell without job control starts `bin/test &` with SIGINT and SIGQUIT ignored, and `nohup` with
# SIGHUP ignored. Child processes would inherit that, and tests send them these signals. A handler
# is not inherited.
for number, handler in (
    (signal.SIGINT, signal.default_int_handler),
    (signal.SIGQUIT, signal.SIG_DFL),
    (signal.SIGHUP, lambda _number, _frame: None),
):
    if signal.getsignal(number) is signal.SIG_IGN:
        signal.signal(number, handler)

# `bin/cluster run -- bin/test` names its cluster for all commands; tests have their own.
os.environ.pop("RAFTCACHE_FILE", None)
os.environ.pop("RAFTCACHE_PARENT_CLUSTER", None)
os.environ.pop("RAFTCACHE_ENDPOINTS", None)
os.environ.pop("RAFTCACHE_USERS", None)
# On a small host, commands would lower the sizes and print warnings.
os.environ.update(LARGE_HOST)
# Importing readline exports a width, to which commands would wrap their output.
os.environ.pop("COLUMNS", None)
os.unsetenv("COLUMNS")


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
