"""The reported time for which each lock has been held."""

import pytest

from raftcache.node import lock_holders
from tests.support.simulated_nodes import ready

STEP_MS = 4_000


def holders_after(steps, prefix=b""):
    """Create or delete one key in each step, and then inspect the locks.

    For each holder, return how many steps ago it requested the lock and acquired the lock.
    """
    cluster, leader, _ = ready()
    for op, key in steps:
        assert cluster.ask(leader, op, key=key, **({"value": b""} if op == "set" else {}))["ok"]
        cluster.run_ms(STEP_MS)
    items = cluster.ask(leader, "inspect", topic="locks", prefix=prefix)["items"]
    ages = [(item["asked_ms"], item["held_ms"]) for item in items]
    return [tuple(ms and round(ms / STEP_MS) for ms in pair) for pair in ages]


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "held"), [(b"lock", 3), (b"election", 3), (b"semaphore", None)])
def test_the_time_of_waiting_does_not_count(kind, held):
    first, second, third = (b"%b/a/%d-1" % (kind, number) for number in (3, 2, 1))
    steps = [("set", first), ("set", second), ("delete", first), ("set", third), ("delete", third)]

    assert holders_after(steps) == [(4, held)]


@pytest.mark.slow
def test_only_the_locks_of_the_namespace_are_listed():
    keys = [b"app/lock/a/1-1", b"app/semaphore/b/1-2", b"app/lock/data", b"lock/a/1-3"]

    assert holders_after([("set", key) for key in keys], b"app/") == [(4, 4), (3, 3)]


@pytest.mark.slow
def test_after_many_changes_only_the_time_of_the_request_is_known(monkeypatch):
    monkeypatch.setattr(lock_holders, "CHANGES_MAX", 1)
    keys = [b"lock/a/1-1", b"lock/b/1-2", b"other"]

    assert holders_after([("set", key) for key in keys]) == [(3, None), (2, 2)]
