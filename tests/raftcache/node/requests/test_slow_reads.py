"""An expensive read is stopped at its time limit, and its immediate retries are refused."""

from types import SimpleNamespace

from raftcache.limits import READ_MS_MAX
from raftcache.node.requests.slow_reads import COPIES_US, SlowReads
from raftcache.store.collections.actions import Count
from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import CollectionRead, Group


class Node:
    """A fake node on whose clock each read of a collection takes ``read_ms``."""

    def __init__(self, read_ms):
        self.store = StateMachine()
        self.idle_us = 0
        self._reads = SlowReads(
            SimpleNamespace(store=self.store),
            lambda: self.idle_us + 1_000 * read_ms * self.store.stats.misses,
        )

    def read(self, count):
        return self._reads.read(Group((), (CollectionRead(b"a", "list", Count()),) * count))


def errors_in(result):
    return [getattr(part, "error", None) for part in result.results]


def test_reads_after_the_time_limit_are_not_executed():
    result = Node(READ_MS_MAX // 10).read(12)

    assert errors_in(result) == [None] * 10 + ["too_large"] * 2
    assert f"{READ_MS_MAX} ms" in result.results[-1].message


def test_a_pause_of_the_process_does_not_fail_a_read():
    assert errors_in(Node(60_000).read(2)) == [None, None]


def test_a_copy_of_a_slow_read_is_refused_for_a_moment():
    node = Node(10)
    node.read(20)

    assert node.read(20).error == "overloaded"
    assert node.store.stats.misses == 20
    assert errors_in(node.read(1)) == errors_in(node.read(1)) == [None]
    node.idle_us = COPIES_US
    assert errors_in(node.read(20)) == [None] * 20
