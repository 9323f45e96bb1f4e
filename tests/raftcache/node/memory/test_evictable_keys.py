"""Evictions among many keys that are pinned, bound or under a protected prefix."""

from itertools import chain
from random import Random
from types import SimpleNamespace

import pytest

from raftcache.node.memory import evictable_keys
from raftcache.node.memory.evictor import Evictor
from raftcache.node.memory.kept_keys import KeptKeys
from raftcache.node.memory.key_usage import KeyUsage
from raftcache.node.scheduler import Scheduler
from raftcache.settings import LimitSettings
from raftcache.store.machine import StateMachine
from raftcache.store.model import commands as c

DAY_MS = 86_400_000
PROTECTED = {
    "pinned": lambda name: c.Set(name + b"~pinned", b""),
    "bound": lambda name: c.SetWithOptions(name, b"", DAY_MS, False, 1),
    "prefix": lambda name: c.SetExpiring(b"jobs:" + name, b"", DAY_MS),
}


def apply(store, *commands):
    store.apply(store.last_applied + 1, c.encode_commands(commands, 0))


def filled(policy, kind, count):
    """Return a node whose 20 evictable keys are spread among this many protected ones."""
    store = StateMachine()
    apply(store, c.RaiseVersion(c.COMMAND_VERSION), c.OpenSession(DAY_MS))
    apply(store, *[PROTECTED[kind](b"%05d" % number) for number in range(count)])
    apply(store, *[c.SetExpiring(b"%05d/" % n, b"", DAY_MS) for n in range(0, count, count // 20)])
    limits = LimitSettings(cache_bytes=store.data_bytes, eviction=policy, never_evict=("jobs:",))
    raft = SimpleNamespace(is_leader=True)
    return SimpleNamespace(
        store=store, limits=limits, raft=raft, server_id="n", scheduler=Scheduler(10)
    )


@pytest.mark.parametrize("count", [1_200, 6_000])
@pytest.mark.parametrize("kind", PROTECTED)
@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-lfu", "volatile-lru", "volatile-lfu"])
def test_eviction_examines_no_protected_keys(policy, kind, count, monkeypatch):
    node = filled(policy, kind, count)
    usage, examined = KeyUsage(node), []
    for _ in range(20 if kind == "prefix" else 7):
        usage.on_tick()
    summarize, evictor = usage.evictable.summarize, Evictor(node, usage)

    def counting(keys):
        examined.append(list(keys))
        return summarize(examined[-1])

    monkeypatch.setattr(usage.evictable, "summarize", counting)

    for number in range(50):
        evictor.begin_turn()
        [eviction], _ = evictor.choose(1, KeptKeys())
        apply(node.store, eviction, c.SetExpiring(b"new%d/" % number, b"", DAY_MS))
        evictor.forget([eviction])

    assert all(key.endswith(b"/") for key in chain(*examined))
    assert sum(map(len, examined)) <= 50 * 25


def test_oldest_key_is_evicted_although_the_index_is_not_built_yet():
    node = filled("allkeys-lru", "pinned", 3_000)
    apply(node.store, *[c.Set(b"%05d/" % number, b"") for number in range(0, 2_850, 150)])

    [eviction], _ = Evictor(node, KeyUsage(node)).choose(1, KeptKeys())

    assert eviction.key == b"02850/"


@pytest.mark.parametrize("policy", ["allkeys-lru", "volatile-lru"])
def test_index_follows_every_change_while_it_is_built_and_afterwards(policy, monkeypatch):
    monkeypatch.setattr(evictable_keys, "SCANNED_KEYS", 5)
    node, draw = filled(policy, "bound", 200), Random(1).choice
    store, evictable = node.store, KeyUsage(node).evictable
    names = [b"%05d%b" % (number, end) for number in (0, 90, 199) for end in (b"/", b"~pinned")]

    for step in range(300):
        key = draw(names)
        changes = [
            [c.Set(name, b"") for name in names],
            [c.Txn((), (c.SetExpiring(key, b"", DAY_MS),), ())],
            [c.Expire(key, draw([None, DAY_MS, 0]))],
            [c.Delete(key)],
            [PROTECTED["bound"](key)],
        ]
        apply(store, *draw(changes))

        if evictable.update():
            expected = [
                key for _, _, key in evictable.summarize(store.keyspace.keys_after(None, 1_000))
            ]
            assert list(chain(*evictable.lists()[0])) == expected
        else:
            assert step < 50


def test_index_is_dropped_when_most_keys_are_evictable_or_the_store_is_replaced():
    node = filled("allkeys-lru", "pinned", 1_200)
    evictable = KeyUsage(node).evictable
    for store in (node.store, filled("allkeys-lru", "bound", 1_400).store):
        node.store = store
        assert [evictable.update(), evictable.update()] == [False, True]
        assert evictable.lists()[1] == 20

    apply(node.store, *[c.Set(b"new%d" % number, b"") for number in range(1_400)])

    assert evictable.update()
    assert evictable.lists()[1] == node.store.key_count


def test_evictions_do_not_wait_for_the_index_while_samples_find_enough_keys(monkeypatch):
    monkeypatch.setattr(evictable_keys, "SCANNED_KEYS", 5)
    node = filled("allkeys-lru", "pinned", 1_200)
    apply(node.store, *[c.Set(b"page%d" % number, b"") for number in range(370)])
    usage = KeyUsage(node)

    assert usage.evictable.update()
    assert usage.evictable.lists()[1] == node.store.key_count
    for _ in range(node.store.key_count // 5):
        usage.on_tick()
    assert usage.evictable.lists()[1] == 390
