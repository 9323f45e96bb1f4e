"""The memory of random commands: what they declare, what a dry run finds, and what is admitted."""

from itertools import product
from random import Random
from types import SimpleNamespace

import pytest

from raftcache.node.memory.evictor import Evictor
from raftcache.node.memory.key_usage import KeyUsage
from raftcache.node.memory.quota import Quota
from raftcache.node.memory.rewrites import Rewrites
from raftcache.operations import HELD_PREFIX
from raftcache.settings import LimitSettings
from raftcache.store.collections.actions import Pop, Push
from raftcache.store.machine import StateMachine
from raftcache.store.model import commands as c
from raftcache.store.model.records import EPHEMERAL_INDEX_BYTES, EPHEMERAL_KEY_BYTES
from tests.support.effort import scaled
from tests.support.simulated_nodes import ready

from .full_cache import POLICIES

KEYS = [b"a", b"b", b"cc", b"ddd", b"e~pinned"]
VALUES = [b"", b"9", b"10", b"-1", b"x" * 40, b"x" * 300]
LIFETIME_BYTES = 16 + EPHEMERAL_KEY_BYTES + EPHEMERAL_INDEX_BYTES
HOUR_MS = 3_600_000


class Commands:
    """Draws commands on a few keys; with ``lifetimes``, they get deadlines and sessions too."""

    def __init__(self, seed, *, lifetimes):
        self.random, self.lifetimes = Random(seed), lifetimes
        self.store = StateMachine()
        self.apply(c.RaiseVersion(c.COMMAND_VERSION), *[c.OpenSession(HOUR_MS)] * 2)
        self.sent = []

    def apply(self, *commands):
        entry = c.encode_commands(commands, self.store.keyspace.time_ms)
        self.store.apply(self.store.last_applied + 1, entry)

    def single(self):
        draw = self.random.choice
        key, other, value = draw(KEYS), draw(KEYS), draw(VALUES)
        ops = [
            *[c.Set(key, value), c.Delete(key)] * 3,
            c.Set(key, value, if_value=draw(VALUES)),
            c.Delete(key, if_value=value),
            c.SetKeepingTtl(key, value),
            c.Incr(key, draw([1, -1, 10**18])),
            c.IncrFloat(key, b"0.5"),
            c.Append(key, value, draw([None, 50]), 320),
            c.Copy(key, other, draw([True, False]), draw([True, False])),
            draw([c.DeleteRange, c.DeleteUnbound])(key, other),
            c.SetDeadline(key, 0),
            c.Mark(key),
            c.Get(key),
        ]
        if self.lifetimes:
            bound = c.SetWithOptions(key, value, draw([None, HOUR_MS]), False, draw([1, 2, 3]))
            timed = [c.SetExpiring(key, value, HOUR_MS), c.IncrExpiring(key, 1, HOUR_MS)]
            ops += [bound, bound, *timed, c.Expire(key, draw([None, HOUR_MS]))]
        return draw(ops)

    def several(self, make, most=4):
        return tuple(make() for _ in range(self.random.randint(0, most)))

    def compares(self, *, marks=False):
        draw = self.random.choice
        key, fields = draw(KEYS), [("exists", "=", True), ("value", "!=", draw(VALUES))]
        if marks and (mark := self.store.keyspace.watch_token_of(key)):
            fields = [("mark", "=", mark)]
        return self.several(lambda: c.Compare(key, *draw(fields)), 1)

    def txn(self):
        otherwise = self.several(self.single, self.random.choice([0, 2]))
        return c.Txn(self.compares(), self.several(self.single), otherwise)

    def group(self):
        def part():
            return self.group() if self.random.random() < 0.2 else self.single()

        return c.Group(self.compares(marks=True), self.several(part))

    def numbered(self, op):
        """Give an operation a number, which is sometimes that of an earlier one."""
        if self.sent and self.random.random() < 0.2:
            return self.random.choice(
                [one for one in self.sent if type(one.op) is type(op)] or [op]
            )
        self.sent.append(c.IdempotentCommand(1, len(self.sent) + 1, 0, 0, op))
        return self.sent[-1]

    def transaction(self):
        command, key = self.random.choice([self.txn, self.group])(), self.random.choice(KEYS)
        if self.random.random() < 0.3:
            record = self.store.find(key)
            command = c.Fenced(key, record.create_rev if record else 1, command)
        return self.numbered(command) if self.random.random() < 0.5 else command

    def any(self):
        def batch():
            return c.Batch(self.several(lambda: self.numbered(self.mutation())))

        return self.random.choice([self.transaction, self.transaction, self.mutation, batch])()

    def mutation(self):
        op = self.single()
        return c.Delete(op.key) if type(op) is c.Get else op


class Leader:
    """The quota of a leader whose entries are applied when the test says so."""

    def __init__(self, commands, eviction="none"):
        self.commands, self.unapplied, self.waiting, self.refused = commands, [], [], []
        self.log = SimpleNamespace(last_index=commands.store.last_applied)
        self.node = node = SimpleNamespace(
            store=commands.store,
            limits=LimitSettings(eviction=eviction),
            raft=SimpleNamespace(
                current_term=1, is_leader=True, state=SimpleNamespace(log=self.log)
            ),
            replies=SimpleNamespace(refuse=lambda pending, *_, **__: self.refused.append(pending)),
            outbox=SimpleNamespace(refusals=()),
            server_id="n",
            now_ms=0,
        )
        self.quota = Quota(node, Evictor(node, KeyUsage(node)), cluster_time_ms=lambda: 0)

    def limit(self, size):
        self.node.limits = LimitSettings(cache_bytes=size, eviction=self.node.limits.eviction)

    def offer(self, *commands):
        for command in commands:
            frame = c.encode_commands([command], 0) + bytes(100)
            self.waiting.append(
                SimpleNamespace(
                    request=SimpleNamespace(op="txn", command=command, arguments={}), frame=frame
                )
            )
        evictions, admitted = self.quota.admit(self.waiting)
        if evictions or admitted:
            self.unapplied.append([*evictions, *[one.request.command for one in admitted]])
            self.log.last_index += 1
            self.quota.ledger.on_proposed(self.log.last_index)
        self.waiting = self.quota.end_turn()

    def apply_next(self):
        if self.unapplied:
            self.commands.apply(*self.unapplied.pop(0))


@pytest.mark.parametrize("lifetimes", [False, True])
def test_declared_growth_is_an_upper_bound_and_a_dry_run_is_exact(lifetimes):
    """A shorter value may pay for a lifetime, which a later operation keeps with a longer one."""
    for seed in range(scaled(20)):
        commands = Commands(seed, lifetimes=lifetimes)
        store = commands.store
        for _ in range(100):
            command, before, digest = commands.any(), store.data_bytes, store.digest()
            declared = max(0, command.growth(store)) + Rewrites(command, store, []).more_growth
            found = store.dry_run(command).growth
            assert store.digest() == digest

            commands.apply(command)

            assert store.data_bytes - before == found, command
            assert found <= declared + lifetimes * LIFETIME_BYTES, command


@pytest.mark.parametrize("excess", [0, 1, 500])
def test_transaction_is_refused_only_if_it_adds_more_than_it_frees(excess):
    for seed in range(scaled(10)):
        commands = Commands(seed, lifetimes=True)
        for _ in range(100):
            commands.apply(commands.mutation(), commands.mutation())
            leader, command = Leader(commands), commands.transaction()
            before = commands.store.data_bytes
            leader.limit(max(1, before - excess))

            leader.offer(command)
            commands.apply(command)

            assert not leader.waiting
            assert not leader.refused or commands.store.data_bytes > before, command


@pytest.mark.parametrize(
    ("eviction", "entries"), [("none", 3), ("allkeys-lru", 1), ("allkeys-lru", 3)]
)
def test_transactions_under_way_never_spend_the_same_memory_twice(eviction, entries):
    """Each round begins at the limit, and all its requests are admitted before one is applied."""
    admitted = 0
    for seed in range(scaled(20)):
        commands = Commands(seed, lifetimes=False)
        store = commands.store
        for _ in range(20):
            commands.apply(*[c.Set(key, commands.random.choice(VALUES)) for key in KEYS[:4]])
            leader, size = Leader(commands, eviction), store.data_bytes
            leader.limit(size)
            for _ in range(entries):
                leader.offer(*commands.several(commands.any, 9 // entries))

            while leader.unapplied:
                admitted += len(leader.unapplied[0])
                leader.apply_next()
                assert store.data_bytes <= size
    assert admitted > 20


def swap(old, new):
    return c.Txn((), (c.Delete(old), c.Set(new, bytes(100))), ())


def full_leader(eviction="none"):
    commands = Commands(0, lifetimes=False)
    commands.apply(c.Set(b"a", bytes(100)), c.Set(b"b", bytes(100)), c.Set(b"n", b"1"))
    leader = Leader(commands, eviction)
    leader.limit(commands.store.data_bytes)
    return leader


def test_transactions_that_delete_different_keys_do_not_wait_for_each_other():
    leader = full_leader()

    leader.offer(swap(b"a", b"x"))
    leader.offer(swap(b"b", b"y"))

    assert (len(leader.unapplied), leader.waiting, leader.refused) == (2, [], [])


def test_memory_of_a_deleted_key_stays_with_the_transaction_that_counts_on_it():
    leader = full_leader()
    leader.offer(c.Delete(b"a"))
    leader.offer(swap(b"a", b"x"))
    leader.apply_next()

    leader.offer(c.Set(b"y", b""))

    assert len(leader.refused) == 1


def test_transaction_does_not_count_on_a_key_that_is_being_evicted():
    leader = full_leader("allkeys-lru")
    leader.offer(c.Set(b"x~pinned", bytes(500)))

    leader.offer(swap(b"a", b"y"))
    leader.apply_next()
    leader.offer()

    assert (leader.unapplied, len(leader.refused)) == ([], 1)


def test_new_leader_applies_the_log_before_it_refuses_a_transaction():
    leader = full_leader()
    leader.unapplied.append([swap(b"a", b"x")])
    leader.log.last_index += 1

    leader.offer(swap(b"x", b"y"))
    leader.apply_next()
    leader.offer()

    assert (leader.unapplied, leader.refused) == ([[swap(b"x", b"y")]], [])


def test_claims_continue_until_the_data_is_below_a_lowered_limit():
    commands = Commands(0, lifetimes=False)
    jobs = [b"%03d" % number for number in range(100)]
    commands.apply(*[c.Set(job, b"") for job in jobs])
    leader = Leader(commands)
    leader.limit(commands.store.data_bytes // 2)

    for job in jobs:
        ack = c.Txn((), (c.Delete(job), c.Delete(b"claim")), ())
        for command in (c.SetWithOptions(b"claim", b"", None, False, 1), ack):
            leader.offer(command)
            leader.apply_next()

    assert (leader.refused, commands.store.data_bytes) == ([], 0)


@pytest.mark.parametrize("limit", [8_000, 4_000], ids=["full", "lowered"])
def test_data_that_replaces_locks_takes_no_more_than_their_reserve(limit):
    commands = Commands(0, lifetimes=False)
    commands.apply(c.Set(b"k", bytes(8_000 - 193)))
    leader = Leader(commands)
    leader.limit(limit)

    for number in range(20):
        result = c.Txn((), (c.Delete(b"claim"), c.Set(b"%d" % number, b"")), ())
        for command in (c.SetWithOptions(b"claim", b"", None, False, 1), result):
            leader.offer(command)
            leader.apply_next()

    assert 8_000 < commands.store.data_bytes <= 8_000 + limit // 8


def leader_with_one_evictable_key(eviction, *writes):
    commands = Commands(0, lifetimes=False)
    commands.apply(*writes)
    leader = Leader(commands, eviction)
    leader.limit(commands.store.data_bytes)
    return leader


def finish_within_limit(leader):
    """Apply all entries and offer the waiting writes again. The limit must hold at each step."""
    for _ in range(10):
        leader.apply_next()
        assert leader.node.store.data_bytes <= leader.node.limits.cache_bytes
        leader.offer()
    assert (leader.unapplied, leader.waiting) == ([], [])


@pytest.mark.parametrize("eviction", POLICIES)
@pytest.mark.parametrize("persist", [c.Expire, c.SetDeadline])
@pytest.mark.parametrize("proposer", ["this leader", "former leader", "with a higher limit"])
def test_key_is_not_evicted_after_an_unapplied_persist(eviction, persist, proposer):
    key = b"a" if eviction.startswith("volatile") else b"a~pinned"
    write = c.SetExpiring(key, bytes(1_000), HOUR_MS)
    leader = leader_with_one_evictable_key(eviction, write)
    if proposer == "former leader":
        leader.unapplied.append([persist(key, None)])
        leader.log.last_index += 1
    else:
        if proposer == "with a higher limit":
            leader.limit(2**30)
        leader.offer(persist(key, None))
        leader.limit(leader.node.store.data_bytes)

    leader.offer(c.Set(b"b", bytes(500)))
    finish_within_limit(leader)

    assert leader.node.store.find(key)
    assert len(leader.refused) == 1


PUSH = c.CollectionWrite(b"a", "list", Push([b"x", bytes(5_000)]), quiet=False)


def test_list_that_is_being_popped_is_evicted_before_its_memory_is_used():
    leader = leader_with_one_evictable_key("allkeys-lru", PUSH)
    leader.offer(c.CollectionWrite(b"a", "list", Pop(), quiet=False))

    leader.offer(c.Set(b"b", bytes(4_000)))
    finish_within_limit(leader)

    assert leader.node.store.find(b"b")


@pytest.mark.parametrize("requeue", [c.CollectionReturn(HELD_PREFIX), c.CloseSession(1)])
def test_requeued_element_does_not_cancel_an_eviction(requeue):
    pop = c.CollectionPop(b"a", "list", Pop(), False, (), HELD_PREFIX, 1, False)
    leader = leader_with_one_evictable_key("allkeys-lru", PUSH, pop)
    leader.offer(requeue)

    leader.offer(c.Set(b"b", bytes(4_000)))
    finish_within_limit(leader)

    assert leader.node.store.find(b"b")


@pytest.mark.parametrize("eviction", ["none", "allkeys-lru", "volatile-lru"])
def test_memory_of_a_key_is_used_only_once_in_any_order_of_writes(eviction):
    writes = [
        c.SetExpiring(b"a", bytes(1_000), HOUR_MS),
        c.Set(b"a", b""),
        c.Set(b"b", bytes(900)),
        c.Set(b"c", bytes(900)),
        c.DeleteRange(b"a", b"b"),
    ]
    for first, second, third in product(writes, repeat=3):
        leader = leader_with_one_evictable_key(eviction, writes[0])
        leader.offer(first)
        leader.offer(second)
        leader.apply_next()
        leader.offer(third)

        finish_within_limit(leader)


def test_full_cache_accepts_a_string_that_replaces_a_larger_collection():
    leader = leader_with_one_evictable_key("none", PUSH)

    leader.offer(c.Set(b"a", bytes(4_000)))
    finish_within_limit(leader)

    assert not leader.refused


def test_retries_of_a_refused_write_share_a_dry_run_until_a_key_changes(monkeypatch):
    leader = leader_with_one_evictable_key("none", c.Set(b"a", bytes(1_000)))
    runs, dry_run = [], StateMachine.dry_run
    monkeypatch.setattr(StateMachine, "dry_run", lambda *args: runs.append(args) or dry_run(*args))
    write = c.IdempotentCommand(1, 1, 0, 0, c.Group((), (c.Set(b"b", bytes(500)),)))

    leader.offer(write, write, write)
    assert (len(leader.refused), len(runs)) == (3, 1)

    leader.commands.apply(c.Set(b"a", b"x" * 1_000))
    leader.offer(write)
    assert (len(leader.refused), len(runs)) == (4, 2)


def test_the_job_share_holds_if_an_overwrite_follows_an_unapplied_delete():
    job = b"redis/15/job"
    commands = Commands(0, lifetimes=False)
    cluster, name, _ = ready()
    server = cluster.process(name).server
    server.limits = LimitSettings(
        cache_bytes=64_000, never_evict=("redis/15/",), max_job_percent=50
    )
    cluster.run_ms(500)
    commands.store = server.store
    commands.apply(c.Set(job, bytes(31_000)))
    leader = Leader(commands)
    leader.node.limits = server.limits

    leader.offer(c.Delete(job))
    leader.offer(c.Set(job, bytes(31_000)))
    leader.apply_next()
    leader.offer(c.Set(job + b"2", bytes(2_000)))
    finish_within_limit(leader)

    assert 31_000 < server.store.keyspace.table.job_bytes <= 32_000


def test_a_dry_run_has_room_for_the_previous_values_of_a_nested_group():
    store = leader_with_one_evictable_key("none", c.Set(b"a", bytes(100))).node.store
    nested = c.Group((), (c.Set(b"a", bytes(200), prev=True), c.Set(b"a", bytes(300), prev=True)))
    assert store.dry_run(c.Group((), (nested,))).growth == 200
