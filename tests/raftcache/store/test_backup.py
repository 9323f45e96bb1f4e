"""A backup has the data that exists, and no trace of other data."""

from random import Random

import pytest

from raftcache.storage.restore import advance_time, end_sessions
from raftcache.store import machine as machine_module
from raftcache.store.apply import flushes
from raftcache.store.collections.actions import Pop
from raftcache.store.model import commands as c
from raftcache.store.model.records import Span
from raftcache.store.snapshots.backup import BackupFilter
from raftcache.store.snapshots.format import (
    SLICE_BYTES_MIN,
    CorruptSnapshot,
    RecordsWithDigests,
    decode_slice,
)
from raftcache.store.snapshots.writer import SESSIONS_VERSION
from tests.support.effort import scaled

from .elements import Store, add_members, add_scores, pop, push, write
from .snapshots import at, machine_of, numbered, restored, slices_of

SECRET = b"secret"
LONG_SECRET = SECRET * 500
KEY, LIST = b"redis/0/key", b"redis/0/list"
SECRET_KEY = b"redis/0/" + SECRET
HOUR_MS = 3_600_000


@pytest.fixture(autouse=True)
def late_freeing(monkeypatch):
    """Leave flushed and expired keys in the table, as a large flush or a mass expiry does."""
    monkeypatch.setattr(flushes, "LISTED_MAX", 0)
    monkeypatch.setattr(machine_module, "FREED_MAX", 1)


def backup_of(slices, taken_ms=0):
    backup = BackupFilter(taken_ms)
    return list(backup.complete(list(backup.draft(slices))))


def data_of(machine):
    """Return the keys with their revisions, lifetimes and the digests of their collections."""
    records = machine.keyspace.scan(Span(b"", None), {})
    return {
        key: (getattr(it.value, "digest", it.value), it.mod_rev, it.deadline_ms, it.session)
        for key, it in records
    }


def put(key, value=b"1", **fields):
    return {"op": "set", "key": key, "value": value, **fields}


def delete(key):
    return {"op": "delete", "key": key}


def transaction(store, step, **fields):
    reply = store(op="redis_transaction", step=step, transaction=1, **fields)
    assert "error" not in reply


def deleted_key(store):
    store(put(SECRET_KEY, LONG_SECRET))
    store(delete(SECRET_KEY))


def overwritten_value(store):
    store(put(KEY, SECRET))
    store(put(KEY))


def cached_reply(store):
    store(put(KEY, LONG_SECRET))
    store(put(KEY, prev=True), session=store.open_session(HOUR_MS), seq=1)
    at(store.machine, store.now_ms, c.Compact(None))


def popped_element(store):
    store(push(LIST, SECRET, b"stays"))
    store(pop(LIST), session=store.open_session(HOUR_MS), seq=1)


def flushed_keys(store):
    store(put(SECRET_KEY, LONG_SECRET))
    store(push(LIST, *[LONG_SECRET] * 5))
    store(add_members(b"redis/0/set", SECRET))
    store(add_scores(b"redis/0/scores", {SECRET + b"%d" % n: n for n in range(500)}))
    at(store.machine, store.now_ms, c.Flush(b"redis/0/", b"redis/1/", "nothing"))
    store(put(KEY))
    assert store.machine.has_flushed_keys


def bounds_of_a_finished_flush(store):
    store(put(SECRET_KEY))
    at(
        store.machine,
        store.now_ms,
        c.Flush(SECRET_KEY, SECRET_KEY + b"z", "nothing"),
        c.Compact(None),
    )
    store.wait(1)
    assert not store.machine.has_flushed_keys


def watched_missing_key(store):
    at(store.machine, store.now_ms, c.Mark(SECRET_KEY))


def published_message(store):
    store(put(b"redis/channels/news", SECRET))
    store(delete(b"redis/channels/news"))


def staged_writes(store):
    store(push(LIST, *[b"%d" % n * 100 for n in range(300)]))
    transaction(store, "begin", databases=[0])
    writes = [put(SECRET_KEY, LONG_SECRET), push(LIST, SECRET), put(b"redis/channels/a", SECRET)]
    transaction(store, "execute", do=writes)


def pre_images(store):
    store(push(LIST, *[LONG_SECRET] * 5))
    transaction(store, "begin", databases=[0], read_only=True)
    store(delete(LIST))
    at(store.machine, store.now_ms, c.Compact(None))


@pytest.mark.parametrize("slice_bytes", [SLICE_BYTES_MIN, 65_536])
@pytest.mark.parametrize(
    "leave_secret",
    [
        deleted_key,
        overwritten_value,
        cached_reply,
        popped_element,
        flushed_keys,
        bounds_of_a_finished_flush,
        watched_missing_key,
        published_message,
        staged_writes,
        pre_images,
    ],
)
def test_a_backup_has_the_data_but_not_the_secret_in_the_snapshot(leave_secret, slice_bytes):
    store = Store()
    store(put(b"first", b"v" * 1_000))
    store(push(b"the last", *[b"v" * 1_000] * 9))
    leave_secret(store)
    snapshot = slices_of(store.machine, slice_bytes)

    backup = backup_of(snapshot)

    assert SECRET in b"".join(snapshot)
    assert SECRET not in b"".join(backup)
    assert data_of(restored(backup)) == data_of(store.machine)
    assert backup_of(backup) == backup


@pytest.mark.parametrize("version", range(2, c.COMMAND_VERSION + 1))
@pytest.mark.parametrize(("taken_ms", "left"), [(0, b"abcd"), (109, b"abcd"), (110, b"bd")])
def test_keys_are_left_out_from_their_deadline_on(version, taken_ms, left):
    machine = machine_of([[c.RaiseVersion(version)]])
    lifetimes = {b"a": 100, b"b": 101, b"c": 100}
    at(machine, 10, *[c.SetExpiring(key, key * 700, ttl) for key, ttl in lifetimes.items()])
    at(machine, 10, c.Set(b"d", b""))

    for slice_bytes in (SLICE_BYTES_MIN, 65_536):
        backup = restored(backup_of(slices_of(machine, slice_bytes), taken_ms))

        assert b"".join(data_of(backup)) == left


def test_expired_keys_that_wait_for_the_next_entry_are_left_out(monkeypatch):
    monkeypatch.setattr(machine_module, "EXPIRED_MAX", 1)
    store = Store()
    for number in range(3):
        store(put(SECRET + b"%d" % number, ttl_ms=5))
    store.wait(100)
    assert store.machine.key_count == 2

    assert SECRET not in b"".join(backup_of(slices_of(store.machine)))


@pytest.mark.parametrize("version", range(1, c.COMMAND_VERSION + 1))
def test_a_backup_keeps_the_version_and_the_revision_but_no_history(version):
    raised = [[c.RaiseVersion(version)]] if version > 1 else []
    old = machine_of([*raised, *numbered(3, 700), *numbered(3, 600)])

    new = restored(backup_of(slices_of(old, SLICE_BYTES_MIN)))

    assert (new.command_version, new.store_rev, new.digest()) == (version, 6, old.digest())
    assert new.feed.past(6).error == "compacted"


@pytest.mark.parametrize("version", range(SESSIONS_VERSION, c.COMMAND_VERSION + 1))
def test_numbers_of_sessions_and_watch_tokens_are_not_used_again(version):
    marks = [c.Mark(b"a")] if version >= c.Mark.since else []
    old = machine_of([[c.RaiseVersion(version)], [c.OpenSession(HOUR_MS), *marks]])

    new = restored(backup_of(slices_of(old))).keyspace

    assert (new.sessions.last_id, new.watch_tokens.last) == (1, len(marks))


def test_no_request_is_executed_twice_even_if_a_restore_keeps_the_sessions():
    store = Store()
    session = store.open_session(HOUR_MS)
    for seq in range(1, 50):  # The replies fill several slices.
        store(op="incr", key=KEY, session=session, seq=seq)
    store.machine.keyspace.sessions.record_run(
        session, 50, bytes(16), [store.machine.read(c.Get(KEY))] * 2
    )

    store.machine = restored(backup_of(slices_of(store.machine, SLICE_BYTES_MIN)))

    for seq in range(1, 52):
        assert store(op="incr", key=KEY, session=session, seq=seq)["error"] == "stale_seq"
    assert store(op="incr", key=KEY, session=session, seq=52)["value"] == 50


def test_an_unacknowledged_pop_is_requeued_by_a_restore():
    store = Store()
    store(push(LIST, b"a", b"b"))
    request = write(LIST, "list", Pop(1, False), hold=b"redis/held/1")
    store(request, session=store.open_session(HOUR_MS), seq=1)

    store.machine = restored(backup_of(slices_of(store.machine)))
    end_sessions(store.machine.keyspace, 1)

    assert store.members(LIST) == [b"a", b"b"]


def change_randomly(store, random):
    key = random.choice([b"a/", b"b/"]) + random.choice([b"1", b"2", b"3", b"4", b"5~pinned"])
    value = b"v" * random.choice([1, 50, 900])
    ttl_ms = random.choice([50, 5_000])
    if random.random() < 0.1:
        at(
            store.machine,
            store.now_ms,
            c.Flush(key, random.choice([b"c", None]), random.choice(c.FlushKeeps.__args__)),
        )
        return
    changes = [
        put(key, value),
        put(key, value, ttl_ms=ttl_ms),
        put(key, value, ttl_ms=ttl_ms, sliding=True),
        push(key, *[value] * random.choice([1, 9])),
        push(key + b"-list", value),
        {"op": "expire", "key": key, "ttl_ms": ttl_ms},
        delete(key),
    ]
    store(random.choice(changes))


@pytest.mark.parametrize("seed", range(scaled(20)))
def test_a_backup_restores_to_the_same_data_as_its_snapshot(seed):
    random = Random(seed)
    store = Store()
    for _ in range(60):
        store.now_ms += 5
        change_randomly(store, random)
        snapshot = slices_of(store.machine, random.choice([SLICE_BYTES_MIN, 2_000, 65_536]))
        taken_ms = store.machine.time_ms + random.choice([0, 100])
        expected = restored(snapshot)
        while expected.has_flushed_keys:
            expected.keyspace.free_flushed(100)
        advance_time(expected.keyspace, taken_ms)

        assert data_of(restored(backup_of(snapshot, taken_ms))) == data_of(expected)


def test_a_backup_is_written_while_the_snapshot_is_read():
    snapshot = iter(
        slices_of(machine_of([[c.RaiseVersion(c.COMMAND_VERSION)], *numbered(99)]), 999)
    )
    draft = BackupFilter(0).draft(snapshot)

    records = [next(draft) for _ in range(3)][-1]

    assert isinstance(decode_slice(records, 2), RecordsWithDigests)
    assert isinstance(decode_slice(next(snapshot), 3), RecordsWithDigests)


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        (lambda slices: slices[:-1], "without its last slice"),
        (lambda slices: slices[:1] + slices[2:], "a slice is missing"),
        (lambda slices: [data.replace(b"vvv", b"vwv") for data in slices], "checksum"),
    ],
)
def test_a_damaged_snapshot_does_not_become_an_intact_backup(damage, message):
    with pytest.raises(CorruptSnapshot, match=message):
        backup_of(damage(slices_of(machine_of(numbered(3, 3)))))


def test_backup_leaves_out_the_keys_of_a_staged_rename():
    store = Store()
    store(push(b"redis/0/list", b"x"))
    transaction(store, "begin", databases=[0])
    rename = {"op": "copy", "key": b"redis/0/list", "target": SECRET_KEY, "move": True}
    transaction(store, "execute", do=[rename])

    backup = backup_of(slices_of(store.machine))

    assert SECRET_KEY not in b"".join(backup)
    assert b"".join(backup).count(b"redis/0/list") == 1
    assert data_of(restored(backup)) == data_of(store.machine)
