"""A node can send heartbeats while a large transaction gains and frees its records."""

from itertools import pairwise

import pytest

from raftcache.common.process.progress import listen_to_progress
from raftcache.limits import TRANSACTION_IDLE_MS
from raftcache.store.model.commands import EvictByPolicy
from raftcache.store.state.open_transactions import FREED_ITEMS

from .elements import Store
from .snapshots import at
from .transaction_steps import begin, execute, put, step

OLD_KEYS = [b"redis/0/old%d" % number for number in range(4 * FREED_ITEMS)]
NEW_KEYS = [b"redis/0/new%d" % number for number in range(4 * FREED_ITEMS)]
ENDINGS = {
    "commit": lambda store: step(store, "commit"),
    "abort": lambda store: step(store, "abort"),
    "timeout": lambda store: store.wait(TRANSACTION_IDLE_MS),
    "invalid chunk": lambda store: execute(store, {"op": "mark", "key": NEW_KEYS[0]}),
}


@pytest.fixture
def store():
    store = Store()
    for key in OLD_KEYS:
        store(put(key))
    begin(store)
    for key in NEW_KEYS:
        execute(store, put(key))
    return store


def evict_old_keys(store):
    at(store.machine, store.now_ms, *[EvictByPolicy(key, False) for key in OLD_KEYS])


def largest_change_between_reports(store, action):
    """Return the most pre-images and unindexed keys that come or go without a report."""
    [transaction] = store.machine.keyspace.transactions.values()
    counts = []

    def count():
        counts.append(len(transaction.pre_images) + len(transaction.unindexed))

    count()
    with listen_to_progress(count):
        action(store)
    count()
    return counts[-1], max(abs(later - earlier) for earlier, later in pairwise(counts))


def test_evictions_report_progress_while_they_save_pre_images(store):
    left, change = largest_change_between_reports(store, evict_old_keys)

    assert left >= len(OLD_KEYS)
    assert change <= FREED_ITEMS


@pytest.mark.parametrize("ending", ENDINGS)
def test_ended_transaction_is_freed_in_steps(store, ending):
    evict_old_keys(store)

    left, change = largest_change_between_reports(store, ENDINGS[ending])

    assert left == 0
    assert change <= FREED_ITEMS
