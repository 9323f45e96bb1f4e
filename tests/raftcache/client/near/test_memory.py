"""The rules of a near cache, with a store in memory, an injected clock and chosen interleavings."""

import math
import random

import pytest

from raftcache.client import Timeout, forks
from raftcache.client.near import reads
from raftcache.client.near.memory import ENTRY_BYTES, IDLE_S, ROUND_S, Memory
from raftcache.client.requests import wire_format
from raftcache.client.requests.response_times import RoundTrip
from raftcache.store.model.records import EVICT
from tests.support.effort import scaled
from tests.support.memory_store import MemoryStore

ASKS = "asks the cluster"
A, B = b"p/a", b"p/b"


class World:
    """A memory and a store. Nothing happens unless the test does it."""

    def __init__(self, max_age=0.25, max_entries=1_000, max_bytes=1 << 30):
        self.now = 100.0
        self.store = MemoryStore()
        self.memory = Memory(b"p/", max_age, max_entries, max_bytes, lambda: self.now)
        self.watched = None
        """The store of the node that serves the watch, if that is another one."""
        self.cluster_id = "one"
        """The ID that replies to a watch report. None: the node is of an older release."""
        self.ops = []
        self.wakes = 0

    def set(self, key, value, **fields):
        self.store.set(key, value, **fields)

    def answer(self, step):
        store = self.watched if self.watched and step.spec.op == "watch" else self.store
        self.ops.append(step.spec.op)
        if step.spec.op != "watch":
            return store.ask(step.spec.op, **step.spec.fields)
        reply = store.ask("watch", **step.spec.fields | {"wait_ms": 0})
        reply.pop("cluster_id", None)
        return reply | ({"cluster_id": self.cluster_id} if self.cluster_id else {})

    def slowly(self, steps):
        """Yield before each request and before each reply; return the result of the steps."""
        try:
            step = next(steps)
            while True:
                yield
                reply = self.answer(step)
                yield
                if reply["ok"]:
                    step = steps.send(step.spec.read(reply))
                else:
                    step = steps.throw(wire_format.error_of(reply))
        except StopIteration as end:
            return end.value

    def run(self, steps):
        return finish(self.slowly(steps))

    def reading(self, key):
        self.memory.count_miss()
        results = yield from self.slowly(reads.read({self.memory: [key]}, math.inf, RoundTrip()))
        self.memory.wake(self.wake)
        return results[0].get("value")

    def ask(self, key):
        return finish(self.reading(key))

    def answered(self, key):
        """Return a read whose reply is on its way."""
        reading = self.reading(key)
        next(reading), next(reading)
        return reading

    def poll(self):
        self.run(reads.poll((self.memory,), 1))

    def wake(self):
        self.wakes += 1

    def recall(self, key):
        entry = self.memory.hit(key) or self.memory.look_up(key, self.wake)
        return ASKS if entry is None else entry.value

    def cut_off_the_watch(self):
        self.watched = MemoryStore()
        for event in self.store.events:
            if event["kind"] == "set":
                self.watched.set(event["key"], event["value"])
            else:
                self.watched.delete(event["key"])


def finish(generator):
    try:
        while True:
            next(generator)
    except StopIteration as end:
        return end.value


def filled(**options):
    world = World(**options)
    world.set(A, b"1")
    world.set(B, b"1")
    assert (world.ask(A), world.ask(B)) == (b"1", b"1")
    return world


def test_entries_are_read_until_max_age_after_the_proof_was_sent():
    world = filled()
    world.now += 1
    reading = world.answered(A)
    world.now += 0.125
    finish(reading)

    world.now += 0.124
    assert (world.recall(A), world.recall(B)) == (b"1", b"1")
    world.now = 101.25
    assert (world.recall(A), world.recall(B)) == (ASKS, ASKS)


def test_reply_of_the_watch_alone_proves_nothing():
    world = filled()
    world.now += 1
    world.poll()
    assert world.recall(A) == ASKS


def test_read_proves_nothing_while_the_watch_is_behind_it():
    world = filled()
    world.cut_off_the_watch()
    world.set(B, b"2")
    world.now += 1

    assert world.ask(A) == b"1"

    assert world.recall(B) == ASKS


def test_events_change_entries_without_a_read():
    world = filled()
    world.set(A, b"2")
    world.store.keyspace.remove(B, world.store.keyspace.get(B), EVICT)
    world.poll()
    assert (world.recall(A), world.recall(B)) == (b"2", None)


def test_missing_key_is_remembered_until_it_is_written():
    world = filled()
    assert world.ask(b"p/c") is None
    assert world.recall(b"p/c") is None
    world.set(b"p/c", b"new")
    world.poll()
    assert world.recall(b"p/c") == ASKS


def test_miss_costs_one_request_while_the_entries_are_current():
    world = World()
    world.set(A, b"1")
    world.ask(B)
    world.set(b"other", b"1")
    world.ops.clear()
    world.ask(A)
    assert world.ops == ["get"]


@pytest.mark.parametrize("change", ["set", "delete"])
def test_no_older_entry_is_read_after_the_cluster_has_shown_a_later_change(change):
    world = filled()
    world.cut_off_the_watch()
    world.set(A, b"2")
    world.set(b"p/c", b"2")
    if change == "delete":
        world.store.delete(b"p/c")

    world.ask(b"p/c")

    assert world.recall(A) == ASKS
    world.watched = None
    world.poll()
    assert world.recall(A) == b"2"


def test_late_reply_does_not_replace_a_later_event():
    world = filled()
    world.set(b"p/c", b"old")
    reading = world.answered(b"p/c")
    world.set(b"p/c", b"new")
    world.poll()

    assert finish(reading) == b"old"
    assert world.recall(b"p/c") in (ASKS, b"new")


def test_late_reply_does_not_hide_an_own_write():
    world = filled()
    reading = world.answered(A)
    world.cut_off_the_watch()
    world.set(A, b"own")
    world.memory.drop(A)

    finish(reading)

    assert (world.recall(A), world.recall(B)) == (ASKS, b"1")


def test_read_from_before_a_write_of_unknown_keys_proves_nothing():
    world = filled()
    reading = world.answered(A)
    world.cut_off_the_watch()
    world.set(B, b"own")
    world.memory.doubt()

    finish(reading)

    assert world.recall(B) == ASKS


def test_lost_history_removes_all_entries():
    world = filled()
    reading = world.answered(B)
    world.set(B, b"2")
    world.store.compact()

    world.poll()
    finish(reading)

    assert (world.memory.stats().entries, world.memory.stats().resets) == (0, 1)
    world.now += 0.001
    assert (world.ask(A), world.recall(A), world.recall(B)) == (b"1", b"1", ASKS)


@pytest.mark.parametrize(("writes", "cluster_id"), [(1, None), (1, "two"), (2, "two"), (3, "two")])
def test_new_cluster_removes_all_entries_whatever_its_revision(writes, cluster_id):
    world = filled()
    world.store = MemoryStore()
    world.cluster_id = cluster_id
    for _ in range(writes):
        world.set(A, b"new")
    world.now += 1

    assert world.ask(A) == b"new"

    assert (world.recall(B), world.memory.stats().resets) == (ASKS, 1)


def test_failed_read_leaves_no_entry():
    world = filled()
    steps = reads.read({world.memory: [b"p/c"]}, math.inf, RoundTrip())
    next(steps)
    with pytest.raises(Timeout):
        steps.throw(Timeout("no answer"))
    assert world.memory.stats().entries == 2


def test_no_entry_is_read_after_a_fork_on_a_system_that_wipes_no_page(monkeypatch):
    monkeypatch.setattr(forks._processes[forks.generation()], "is_page_wiped", False)
    world = filled()
    assert world.memory.hit(A)
    monkeypatch.setattr(forks, "generation", lambda: -1)
    assert world.memory.hit(A) is None


def test_interrupted_change_removes_all_entries():
    world = filled()

    def events():
        yield {"key": A, "value": b"2", "rev": 3}
        raise KeyboardInterrupt

    reply = {"events": events(), "next_rev": 4, "cluster_id": world.cluster_id}
    with pytest.raises(KeyboardInterrupt):
        world.memory.apply(world.memory.position(), reply)

    assert (world.recall(A), world.recall(B)) == (ASKS, ASKS)


@pytest.mark.parametrize("limit", [{"max_entries": 3}, {"max_bytes": 3 * (ENTRY_BYTES + 4)}])
def test_limits_include_missing_keys_and_spare_the_keys_that_are_read(limit):
    world = filled(**limit)
    for number in range(10):
        assert world.recall(A) == b"1"
        world.ask(b"p/%d" % number)

    stats = world.memory.stats()
    assert (stats.entries, stats.evictions, stats.size_bytes) == (3, 9, 3 * ENTRY_BYTES + 10)
    assert (stats.hits, stats.misses) == (10, 12)


def test_value_above_the_limit_is_not_kept_and_evicts_nothing():
    world = filled(max_bytes=10_000)
    world.set(A, b"x" * 10_000)
    world.poll()
    assert world.recall(A) == ASKS
    assert len(world.ask(A)) == 10_000
    assert (world.recall(A), world.recall(B)) == (ASKS, b"1")


def test_expiring_key_is_read_from_memory_for_half_of_its_time():
    """A later read might be reported too late to restart a sliding time to live."""
    world = World(max_age=60)
    world.set(A, b"1", ttl_ms=10_000)
    world.ask(A)
    world.now += 4.99
    assert world.recall(A) == b"1"
    world.now = 105
    assert world.recall(A) == ASKS


def test_reports_keep_their_rate_take_turns_and_include_all_that_are_due():
    world = World(max_age=60)
    keys = [b"p/%03d" % number for number in range(300)]
    for key in keys:
        world.set(key, b"1", ttl_ms=10_000)
    world.run(reads.load(world.memory, 1, RoundTrip()))

    def read_and_report(seconds):
        world.now += seconds
        assert all(world.recall(key) == b"1" for key in keys)
        reported, _ = world.memory.next_round()
        world.run(reads.read_all({world.memory: reported}, 1, RoundTrip(), for_caller=False))
        return reported

    first, second = read_and_report(ROUND_S), read_and_report(ROUND_S)
    assert (first, second) == (keys[:103], keys[103:205])
    assert sorted(read_and_report(2.6)) == keys


def test_background_work_ends_without_reads_and_resumes_with_the_next_one():
    world = filled(max_age=60)
    world.recall(A)
    assert world.memory.next_round() == ([A], False)
    world.run(reads.read_all({world.memory: [A]}, 1, RoundTrip(), for_caller=False))
    world.now += IDLE_S
    assert (world.memory.next_round(), world.wakes) == (None, 1)

    assert (world.recall(A), world.wakes) == (b"1", 2)


def test_proof_is_renewed_before_it_ends():
    world = filled(max_age=3)
    world.now += 0.9
    assert world.memory.next_round() == ([], False)
    world.now += 0.2
    assert world.memory.next_round() == ([], True)


@pytest.mark.parametrize("seed", range(scaled(20)))
def test_guarantees_hold_in_random_interleavings(seed):  # noqa: C901 - one branch per action
    """Reads, polls and renewals overlap with writes of others, own writes and lost histories."""
    chance, world, keys = random.Random(seed), World(max_entries=3), [A, B, b"p/c", b"p/d"]
    states, shown, own, hits = [(0, {})], 0, dict.fromkeys(keys, 0), 0

    def write(key):
        if key in world.store.values and chance.random() < 0.3:
            world.store.delete(key)
        else:
            world.set(key, b"%d" % world.store.rev)
        states.append((world.now, world.store.values))

    def get(key):
        nonlocal shown, hits
        old = max(rev for rev, (at, _) in enumerate(states) if at < world.now - 0.25)
        least, value = max(shown, own[key], old), world.recall(key)
        hits += value != ASKS
        if value == ASKS:
            value = yield from world.reading(key)
        possible = [rev for rev in range(least, len(states)) if states[rev][1].get(key) == value]
        assert possible
        began = possible[0]
        while began and states[began - 1][1].get(key) == value:
            began -= 1
        shown = max(shown, began)

    running = []
    for _ in range(1_500):
        key, dice = chance.choice(keys), chance.random()
        world.now += chance.random() / 200
        if dice < 0.04:
            write(chance.choice([key, b"other"]))
        elif dice < 0.06:
            write(key)
            chance.choice([world.memory.doubt, lambda key=key: world.memory.drop(key)])()
            own[key] = world.store.rev
        elif dice < 0.062:
            world.store.compact()
        elif dice < 0.07:
            chance.choice(
                [world.cut_off_the_watch, *[lambda: setattr(world, "watched", None)] * 3]
            )()
        elif dice < 0.1:
            renewal = reads.read({world.memory: keys[:2]}, math.inf, RoundTrip(), for_caller=False)
            running.append(world.slowly(chance.choice([renewal, reads.poll((world.memory,), 1)])))
        elif dice < 0.25:
            running.append(get(key))
        elif running and next(call := chance.choice(running), "ended"):
            running.remove(call)
    assert hits
