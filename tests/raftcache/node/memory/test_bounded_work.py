"""The work of a write or of a transaction's step does not grow with the work before it."""

from functools import partial
from types import SimpleNamespace

import pytest
from msgspec.structs import force_setattr

from raftcache.node.memory.evictor import Evictor
from raftcache.node.memory.key_usage import KeyUsage
from raftcache.node.memory.quota import Quota
from raftcache.node.memory.rewrites import Rewrites
from raftcache.settings import LimitSettings
from raftcache.store.collections.actions import Pop
from raftcache.store.machine import StateMachine
from raftcache.store.model import commands as c
from tests.raftcache.node.memory.full_cache import POLICIES, limit, weight
from tests.support.memory_store import MemoryStore
from tests.support.simulated_nodes import ready
from tests.support.work import count_calls

KEYS = 3_000
STEP_KEYS = 25
HOUR_MS = 3_600_000


def sets(prefix, numbers, size):
    fields = {"op": "set", "value": bytes(size), "ttl_ms": HOUR_MS}
    return [{**fields, "key": b"%b%d" % (prefix, number)} for number in numbers]


def store_all(store, ops):
    for start in range(0, len(ops), 1_000):
        assert store.ask("batch", ops=ops[start : start + 1_000])["ok"]


def limited(store, **limits):
    for name, value in limits.items():
        force_setattr(store.server.limits, name, value)


def step(store, name, **fields):
    reply = store.ask("redis_transaction", step=name, **fields)
    assert reply["ok"], reply
    return reply


def work_of_steps(store, ops):
    """Execute the operations in a transaction, and return the work of each step."""

    def execute(part):
        step(store, "execute", do=part)
        step(store, "reserve")

    step(store, "begin", databases=[15])
    parts = [ops[start : start + STEP_KEYS] for start in range(0, len(ops), STEP_KEYS)]
    return [count_calls(partial(execute, part)) for part in parts]


def assert_level(work, factor=2):
    """Compare the last steps with the first steps. An index that is built later may double them."""
    assert sum(work[-15:]) < factor * sum(work[1:16]), work


@pytest.mark.slow
@pytest.mark.parametrize("policy", POLICIES)
def test_steps_that_add_keys_to_a_full_cache(policy):
    store = MemoryStore()
    store_all(store, sets(b"redis/15/old", range(KEYS + 500), 10))
    limited(store, eviction=policy, cache_bytes=store.keyspace.data_bytes)

    assert_level(work_of_steps(store, sets(b"redis/15/new", range(KEYS), 10)))
    step(store, "commit")
    assert store.keyspace.data_bytes <= store.server.limits.cache_bytes


@pytest.mark.slow
@pytest.mark.parametrize("policy", POLICIES)
def test_steps_that_enlarge_nearly_all_keys_of_a_full_cache(policy):
    store = MemoryStore()
    store_all(store, sets(b"redis/15/", range(KEYS), 1))
    store_all(store, sets(b"redis/0/", range(KEYS // 4), 1))
    limited(store, eviction=policy, cache_bytes=store.keyspace.data_bytes)

    # Beside the sample of the index, a sample of all keys estimates the short-lived keys.
    assert_level(work_of_steps(store, sets(b"redis/15/", range(KEYS), 50)), factor=3)
    step(store, "commit")
    assert store.keyspace.data_bytes <= store.server.limits.cache_bytes
    assert list(store.values.values()).count(bytes(50)) == KEYS


@pytest.mark.slow
@pytest.mark.parametrize("policy", [*POLICIES, "none"])
def test_steps_that_replace_keys_of_a_full_job_database(policy):
    store = MemoryStore()
    store_all(store, sets(b"redis/15/", range(KEYS), 10))
    size = store.keyspace.data_bytes
    limited(store, never_evict=("redis/15/",), max_job_percent=50)
    limited(store, eviction=policy, cache_bytes=2 * size)
    store.keyspace.table.protect((b"redis/15/",), KEYS + 1)

    assert_level(work_of_steps(store, sets(b"redis/15/", range(KEYS), 10)))
    step(store, "commit")


def test_range_of_a_transaction_jumps_over_the_keys_that_it_has_deleted():
    def work(deleted):
        store = MemoryStore()
        ops = sets(b"redis/15/b", range(deleted), 1)
        store_all(store, ops + sets(b"redis/15/a", [0], 1) + sets(b"redis/15/c", [0], 1))
        step(store, "begin", databases=[15])
        for start in range(0, deleted, 500):
            keys = [op["key"] for op in ops[start : start + 500]]
            step(store, "execute", do=[{"op": "delete", "key": key} for key in keys])
        page = {"op": "range", "prefix": b"redis/15/"}
        [result] = step(store, "execute", do=[page])["results"]
        keys = [item["key"] for item in result["items"]]
        assert keys == [b"redis/15/a0", b"redis/15/c0"]
        return count_calls(partial(step, store, "execute", do=[page] * 10))

    assert work(KEYS) < 2 * work(500)


def test_estimate_of_copies_examines_each_earlier_move_once():
    def work(count):
        moves = [
            c.CollectionMove(b"%d" % n, "list", Pop(), False, b"a", True) for n in range(count)
        ]
        group = c.Group((), (*moves, *[c.Copy(b"a", b"b", replace=True, move=False)] * count))
        return count_calls(partial(Rewrites, group, StateMachine(), []))

    assert work(400) < 5 * work(100)


class StalledLeader:
    """The quota of a leader with a full cache, whose followers acknowledge nothing."""

    def __init__(self, policy, keys):
        self.store = store = StateMachine()
        self.apply(c.RaiseVersion(c.COMMAND_VERSION))
        self.apply(*[c.SetExpiring(key, bytes(10), HOUR_MS) for key in keys])
        self._index = store.last_applied
        state = SimpleNamespace(log=SimpleNamespace(last_index=self._index))
        node = SimpleNamespace(
            store=store,
            limits=LimitSettings(eviction=policy, cache_bytes=store.data_bytes),
            raft=SimpleNamespace(current_term=1, is_leader=True, state=state),
            replies=SimpleNamespace(refuse=lambda *_, **__: None),
            outbox=SimpleNamespace(refusals=()),
            server_id="n",
            now_ms=0,
        )
        self._quota = Quota(node, Evictor(node, KeyUsage(node)), cluster_time_ms=lambda: 0)

    def apply(self, *commands):
        self.store.apply(self.store.last_applied + 1, c.encode_commands(commands, 0))

    def propose(self, *commands):
        """Offer the writes of one entry, and return how many were admitted."""
        requests = [SimpleNamespace(op="txn", command=each, arguments={}) for each in commands]
        frame = bytes(1_000)
        _, admitted = self._quota.admit([SimpleNamespace(request=r, frame=frame) for r in requests])
        self._index += 1
        self._quota.ledger.on_proposed(self._index)
        self._quota.end_turn()
        return len(admitted)


@pytest.mark.parametrize("policy", [*POLICIES, "none"])
def test_entries_behind_many_unapplied_overwrites(policy):
    keys = [b"%d" % number for number in range(KEYS)]
    leader = StalledLeader(policy, keys)
    writes = [c.SetExpiring(key, bytes(10), HOUR_MS) for key in keys]
    leader.propose(writes[0])
    for start in range(0, KEYS, STEP_KEYS):
        assert leader.propose(*writes[start : start + STEP_KEYS]) == STEP_KEYS
    leader.apply(writes[0])
    leader.propose(writes[0])

    assert count_calls(partial(leader.propose, writes[1])) < KEYS / 4


@pytest.mark.parametrize("policy", [*POLICIES, "none"])
def test_writes_behind_a_write_that_reuses_the_memory_of_many_keys(policy):
    def work(count):
        keys = [b"%d" % number for number in range(count)]
        leader = StalledLeader(policy, keys)
        large = c.Set(b"large", bytes(leader.store.data_bytes - 300))
        assert leader.propose(c.Txn((), (*map(c.Delete, keys), large), ()))
        too_large = [c.Set(b"new%d" % number, bytes(10**6)) for number in range(100)]
        return count_calls(partial(leader.propose, *too_large))

    assert work(1_000) < 2 * work(100)


@pytest.mark.slow
@pytest.mark.parametrize("policy", POLICIES)
def test_new_leader_examines_the_staged_keys_once(policy):
    cluster, leader, _ = ready()
    cluster.checks.enabled = False
    for start in range(0, KEYS, 1_000):
        cluster.ask(leader, "batch", ops=sets(b"redis/0/", range(start, start + 1_000), 10))
    limit(cluster, policy, weight(cluster, leader))

    def execute(first, count):
        ops = sets(b"redis/15/", range(first, first + count), 10)
        assert cluster.ask(leader, "redis_transaction", step="execute", do=ops)["ok"]
        assert cluster.ask(leader, "redis_transaction", step="reserve")["ok"]

    cluster.ask(leader, "redis_transaction", step="begin", databases=[15])
    execute(0, 1_000)
    execute(1_000, 1_000)
    execute(2_000, 1)
    cluster.kill(leader)
    leader = cluster.elect()
    work = [count_calls(partial(execute, 2_001 + number, 1)) for number in range(10)]

    assert min(work) < work[0] / 2
    assert cluster.ask(leader, "redis_transaction", step="commit")["ok"]
    assert weight(cluster, leader) <= cluster.process(leader).server.limits.cache_bytes
