"""The store agrees with the model on fixed logs, even if a snapshot replaces any log prefix."""

import pytest

from orchestrator.verification.simulation.invariants.model_transactions import ModelWithTransactions
from raftcache.limits import TRANSACTION_IDLE_MS
from raftcache.operations import HELD_PREFIX
from raftcache.raft.types import Entry, EntryKind
from raftcache.store.collections.actions import Pop, Push
from raftcache.store.machine import StateMachine
from raftcache.store.model import commands as c
from raftcache.store.snapshots.reader import Restorer

A, B = b"redis/0/a", b"redis/0/b"
ELECTION = "election"
BEGIN = c.TransactionBegin(1, (0,), is_read_only=False)
COMMIT = c.TransactionCommit(1)
SESSION = c.OpenSession(60_000)
EXPIRING = c.SetExpiring(key=A, value=b"1", ttl_ms=10)
NUMBERED = c.IdempotentCommand(session=1, seq=1, ack=0, digest=0, op=c.Group((), (c.Incr(A, 1),)))
TOO_LARGE = c.Append(B, b"long", offset=None, size_max=1)
HELD = HELD_PREFIX + b"1"
PUSH = c.CollectionWrite(A, "list", Push([b"token"]), quiet=False)
POP = c.CollectionPop(A, "list", Pop(2), quiet=False, others=(), hold=HELD, session=1, drop=False)
POPPED = [SESSION, PUSH, PUSH, POP, c.Expire(HELD, 10**9)]
ALMOST_IDLE_MS = TRANSACTION_IDLE_MS - 1


def chunk(*ops):
    return c.TransactionChunk(1, ops)


def group(*ops):
    return c.Group((), ops)


LOGS = {
    "groups above a limit": [
        group(c.Incr(A, 1), TOO_LARGE, c.Incr(A, 1)),
        group(c.Incr(A, 1), group(c.Incr(A, 1), TOO_LARGE, c.Incr(A, 1))),
        group(group(c.Incr(A, 1), group(TOO_LARGE))),
        group(group(c.Incr(A, 1), c.Mark(A), TOO_LARGE)),
        group(group(c.Set(B, b"text"), c.Incr(B, 1), c.Incr(A, 1))),
    ],
    "chunks": [c.Set(A, b"1"), BEGIN, chunk(c.Delete(A)), *[chunk(c.Incr(B, 1))] * 2, COMMIT],
    "second lock": [BEGIN, c.TransactionBegin(2, (0, 1), is_read_only=False), COMMIT],
    "late copy of a refused write": [SESSION, BEGIN, NUMBERED, COMMIT, NUMBERED],
    "expiry before a chunk": [EXPIRING, BEGIN, 10, chunk(c.Expire(A, None)), COMMIT],
    "expiry after a chunk": [EXPIRING, BEGIN, chunk(c.Set(A, b"2")), 10, COMMIT],
    "failover": [BEGIN, chunk(c.Incr(A, 1)), ALMOST_IDLE_MS, ELECTION, ALMOST_IDLE_MS, COMMIT],
    "timeout": [BEGIN, chunk(c.Incr(A, 1)), ALMOST_IDLE_MS, 1, COMMIT],
    "reader": [c.TransactionBegin(1, (0,), is_read_only=True), c.Incr(A, 1), c.Incr(A, 1)],
    "requeued element": [
        SESSION,
        c.CollectionWrite(A, "list", Push([b"first", b"second"]), quiet=False),
        c.CollectionPop(
            A, "list", Pop(), quiet=False, others=(), hold=HELD_PREFIX + b"1", session=1, drop=False
        ),
        BEGIN,
        chunk(c.CollectionWrite(A, "list", Push([b"third"]), quiet=False)),
        c.CloseSession(1),
        COMMIT,
    ],
    "elements that are pushed back": [*POPPED, PUSH, BEGIN, chunk(PUSH), COMMIT, c.CloseSession(1)],
    "equal elements beside an undelivered pop": [*POPPED[:-1], PUSH, c.CloseSession(1)],
    "requeue of an element that is pushed back": [*POPPED, PUSH, c.CollectionReturn(HELD)],
    "pop that is acknowledged before the commit": [
        *POPPED,
        *(BEGIN, chunk(PUSH), c.Delete(HELD), chunk(PUSH), COMMIT),
    ],
    "session that ends before the commit": [*POPPED, PUSH, BEGIN, chunk(PUSH), c.CloseSession(1)],
}
"""The commands of each log. A number advances the time by that many milliseconds."""


def entries_of(log):
    time_ms = 1
    for index, step in enumerate([c.RaiseVersion(c.COMMAND_VERSION), *log], 1):
        if step == ELECTION:
            yield Entry(index=index, term=1, kind=EntryKind.NOOP, data=b"")
            continue
        is_pause = isinstance(step, int)
        time_ms += step if is_pause else 0
        data = c.encode_commands([] if is_pause else [step], time_ms)
        yield Entry(index=index, term=1, kind=EntryKind.COMMANDS, data=data)


def apply(store, entries):
    for entry in entries:
        if entry.kind is EntryKind.NOOP:
            store.apply_empty(entry.index, begins_term=True)
        else:
            store.apply(entry.index, entry.data)


def installed_snapshot(entries, index):
    """Return a store that is restored from a snapshot at ``index``.

    The snapshot begins at ``index``, but is only serialized after all later entries are applied.
    """
    store, restorer = StateMachine(), Restorer()
    apply(store, entries[:index])
    snapshot = store.begin_snapshot()
    apply(store, entries[index:])
    while (piece := snapshot.next_slice(4_096)) is not None:
        restorer.feed(piece)
    return StateMachine.resume(*restorer.finish())


def compare(model, store):
    model.compare("the store", store)
    for number, transaction in model.open.items():
        assert store.next_deadline_ms <= transaction.deadline_ms
        read = store.read(c.TransactionRead(number, (c.Stat(A), c.Stat(B))))
        assert [stat.found for stat in read.results] == [key in transaction.keys for key in (A, B)]


@pytest.mark.parametrize("name", LOGS)
def test_store_agrees_with_the_model_after_a_snapshot_at_any_entry(name):
    entries = list(entries_of(LOGS[name]))
    for index in range(1, len(entries)):
        model, store = ModelWithTransactions(), installed_snapshot(entries, index)
        for entry in entries[:index]:
            model.apply(entry)
        for entry in entries[index:]:
            model.apply(entry)
            apply(store, [entry])
            compare(model, store)
