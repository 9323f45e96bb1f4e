"""The first state of a restored cluster: sessions, revisions and times to live."""

from contextlib import closing
from types import SimpleNamespace

import pytest

from raftcache.errors import StorageError
from raftcache.limits import SESSION_NUMBER_MAX
from raftcache.node.join import procedure
from raftcache.node.startup import DataDirectory
from raftcache.protocol.join import JoinAnswer
from raftcache.storage import restore
from raftcache.storage.clock_file import ClockFile
from raftcache.storage.files import OS_FILES
from raftcache.storage.restore import (
    BASE_REVISION_MAX,
    REVISION_GAP,
    RestoredSnapshot,
    base_revision,
)
from raftcache.storage.snapshot_export import read_export, write_snapshot
from raftcache.storage.snapshot_format import SnapshotMeta, SnapshotTime
from raftcache.store.machine import EXPIRED_MAX, StateMachine
from raftcache.store.model import commands as c
from raftcache.store.snapshots.reader import Restorer

from .builders import CLUSTER_ID
from .snapshots import CONFIGURATION, take

SAVED_MS = 1_800_000_000_000
"""The wall clock when the snapshots of these tests are taken."""
VERSIONS = range(1, c.COMMAND_VERSION + 1)


def run(machine, *commands):
    stamp = machine.time_ms if machine.command_version > 1 else None
    return machine.apply(machine.last_applied + 1, c.encode_commands(commands, stamp))


def cluster(*commands, version=c.COMMAND_VERSION):
    """Return a state whose cluster time is 500, with the key `plain`."""
    machine = StateMachine()
    if version > 1:
        machine.apply(1, c.encode_commands([c.RaiseVersion(version)], 500))
    run(machine, c.Set(b"plain", b"old"), c.Set(b"plain", b"value"), *commands)
    return machine


@pytest.fixture
def restored(tmp_path, monkeypatch):
    """Save a state, and return it as it is restored some milliseconds later."""

    def save_and_restore(machine, later_ms=0, *, keep_ttl=False, idle_ms=0, has_time=True):
        taken = SnapshotTime(SAVED_MS, machine.time_ms + idle_ms) if has_time else None
        saving = machine.begin_snapshot()
        position = machine.last_applied, 1, CONFIGURATION
        meta = SnapshotMeta(*position, machine.store_rev, saving.contents_version, taken)
        slices = iter(lambda: saving.next_slice(4_096), None)
        path = write_snapshot(OS_FILES, str(tmp_path), CLUSTER_ID, meta, slices).path
        clock = SimpleNamespace(time_ns=lambda: (SAVED_MS + later_ms) * 1_000_000)
        monkeypatch.setattr(restore, "time", clock)
        with closing(read_export(path)) as reader:
            seed = RestoredSnapshot(reader, keep_ttl=keep_ttl)
        restorer = Restorer()
        for piece in seed.slices():
            restorer.feed(piece)
        return StateMachine.resume(*restorer.finish()), seed

    return save_and_restore


def ttl_ms(machine, key):
    found = machine.read(c.Get(key))
    return found.ttl_ms if found.found else "gone"


@pytest.mark.parametrize("version", VERSIONS)
def test_keys_keep_their_revisions_and_changes_continue_at_the_wall_clock(restored, version):
    old = cluster(version=version)

    new, seed = restored(old, 7)

    assert new.find(b"plain") == old.find(b"plain")
    assert new.store_rev == seed.meta.store_rev == (SAVED_MS + 7) * 1_000
    assert run(new, c.Set(b"new", b""))[0].mod_rev == (SAVED_MS + 7) * 1_000 + 1
    assert seed.warnings == []


@pytest.mark.parametrize("version", VERSIONS)
def test_the_release_that_wrote_a_snapshot_can_read_the_restored_one(restored, version):
    new, seed = restored(cluster(version=version), 7)

    assert new.command_version == new.begin_snapshot().contents_version == version
    assert seed.meta.contents == version


def test_all_nodes_get_the_same_slices(restored):
    _, seed = restored(cluster(c.OpenSession(1_000)))

    assert list(seed.slices()) == list(seed.slices())


def test_every_revision_before_the_restore_is_compacted(restored):
    old = cluster()
    new, _ = restored(old)
    base = new.store_rev

    for revision in (1, old.store_rev, old.store_rev + 1, old.store_rev + 10**9, base - 1):
        assert new.read(c.Range(b"", None, 10, False, False, revision)).error == "compacted"
        assert new.feed.past(revision + 1).error == "compacted"
    assert new.read(c.Range(b"", None, 10, False, False, base)).count == 1
    assert new.feed.past(base + 1) == []


@pytest.mark.parametrize("version", VERSIONS[2:])
@pytest.mark.parametrize("keep_ttl", [False, True])
def test_sessions_end_with_their_keys_and_fences(restored, version, keep_ttl):
    old = cluster(version=version)
    session = run(old, c.OpenSession(60_000))[0].session
    [lock] = run(old, c.SetWithOptions(b"lock", b"", None, False, session))
    run(old, c.SetWithOptions(b"both", b"", 5, False, session))

    new, seed = restored(old, 10, keep_ttl=keep_ttl)

    assert (len(new.keyspace.sessions), new.key_count, seed.bound_keys, seed.expired_keys) == (
        0,
        1,
        2,
        0,
    )
    assert new.data_bytes == cluster(version=version).data_bytes
    assert run(new, c.KeepAlive(session))[0].error == "session_expired"
    assert run(new, c.Fenced(b"lock", lock.mod_rev, c.Set(b"a", b"")))[0].error == "fenced"


@pytest.mark.parametrize("opened", [0, 1])
def test_new_sessions_skip_the_ids_that_the_old_cluster_gave_after_the_snapshot(restored, opened):
    old = cluster(*[c.OpenSession(1_000)] * opened, version=3)

    ids = [run(restored(old)[0], c.OpenSession(1_000))[0].session for _ in range(2)]

    assert ids[0] != ids[1]
    assert all(2**42 < one < SESSION_NUMBER_MAX // 256 for one in ids)


@pytest.mark.parametrize(
    ("later_ms", "left"),
    [(0, 1_000), (400, 600), (999, 1), (1_000, "gone"), (10**12, "gone"), (-400, 1_000)],
)
@pytest.mark.parametrize("sliding", [False, True])
def test_the_time_since_the_snapshot_is_deducted(restored, later_ms, left, sliding):
    new, seed = restored(cluster(c.SetWithOptions(b"key", b"", 1_000, sliding, None)), later_ms)

    assert (ttl_ms(new, b"key"), ttl_ms(new, b"plain")) == (left, None)
    assert seed.expired_keys == (left == "gone")
    assert len(seed.warnings) == (later_ms <= 0), "the clock is behind"


def test_a_restored_sliding_key_gets_its_whole_time_at_a_read(restored):
    new, _ = restored(cluster(c.SetWithOptions(b"key", b"", 1_000, True, None)), 400)

    run(new, c.Touch(b"key", new.find(b"key").mod_rev))

    assert ttl_ms(new, b"key") == 1_000


def test_more_keys_expire_than_one_entry_removes(restored):
    many = [c.SetExpiring(b"%d" % n, b"", 10) for n in range(EXPIRED_MAX + 1)]

    assert restored(cluster(*many), 10)[0].key_count == 1


@pytest.mark.parametrize(
    ("later_ms", "keep_ttl", "left"), [(400, False, 300), (400, True, 700), (-400, False, 700)]
)
def test_the_time_between_the_last_entry_and_the_snapshot_always_counts(
    restored, later_ms, keep_ttl, left
):
    old = cluster(c.SetExpiring(b"key", b"", 1_000))

    new, _ = restored(old, later_ms, idle_ms=300, keep_ttl=keep_ttl)

    assert ttl_ms(new, b"key") == left


@pytest.mark.parametrize("later_ms", [1, -1, -(10**11)])
def test_a_restored_cluster_is_restored_above_its_later_changes(restored, later_ms):
    first, _ = restored(cluster())

    second, seed = restored(first, later_ms)
    third, _ = restored(first, later_ms + 1_000 if later_ms > 0 else later_ms - 1_000)

    assert second.store_rev >= first.store_rev + (1_000 if later_ms > 0 else REVISION_GAP)
    assert abs(third.store_rev - second.store_rev) >= 10**6
    assert ["clock of this host is behind" in one for one in seed.warnings] == [True] * (
        later_ms < 0
    )


def test_the_base_revision_is_above_the_saved_one_and_leaves_room_below_2_to_the_53():
    assert base_revision(99, 100) == 100
    assert base_revision(100, 100) == 100 + REVISION_GAP + 100
    assert base_revision(0, BASE_REVISION_MAX) == BASE_REVISION_MAX < 2**53
    for used_rev, now_us in ((0, BASE_REVISION_MAX + 1), (BASE_REVISION_MAX, 1)):
        with pytest.raises(StorageError, match="correct the clock"):
            base_revision(used_rev, now_us)


@pytest.mark.parametrize("keep_ttl", [False, True])
def test_restore_keeps_times_to_live_of_a_file_without_a_time(restored, keep_ttl):
    old = cluster(c.SetExpiring(b"key", b"", 1_000))

    new, seed = restored(old, 5_000, has_time=False, keep_ttl=keep_ttl)

    assert ttl_ms(new, b"key") == 1_000
    assert ["when it was taken" in one for one in seed.warnings] == [True] * (not keep_ttl)
    assert restored(cluster(), has_time=False)[1].warnings == []


def test_a_file_with_valid_checksums_and_an_incomplete_state_is_refused(tmp_path):
    first = cluster().begin_snapshot().next_slice(4_096)
    path = take(OS_FILES, 3, slices=[first], directory=str(tmp_path)).path

    with closing(read_export(path)) as reader, pytest.raises(StorageError, match="is damaged"):
        RestoredSnapshot(reader, keep_ttl=False)


@pytest.mark.parametrize("keep_ttl", [False, True])
def test_open_transaction_ends_with_its_lock_and_its_memory(restored, keep_ttl):
    """Its gateway could otherwise commit it without the chunks that followed the snapshot."""
    write = c.Set(b"redis/0/key", b"staged")
    chunk = c.TransactionChunk(1, (write,))
    old = cluster(
        c.TransactionBegin(1, (0,), is_read_only=False), chunk, c.TransactionReservation(1)
    )

    new, _ = restored(old, keep_ttl=keep_ttl)

    assert new.data_bytes == cluster().data_bytes < old.data_bytes
    written, committed = run(new, write, c.TransactionCommit(1))
    assert (written.created, committed.error) == (True, "conflict")


def test_the_time_until_the_first_start_counts_unless_times_to_live_are_kept(restored):
    machine, seed = restored(cluster(), 2_000)

    assert seed.clock.real_ms("next boot", 0, SAVED_MS + 9_000) == machine.time_ms + 7_000
    assert restored(cluster(), keep_ttl=True)[1].clock is None
    assert restored(cluster(version=c.SkipTime.since - 1))[1].clock is None


def test_correcting_a_clock_that_was_behind_at_the_restore_expires_nothing_early(restored):
    machine, seed = restored(cluster(), -3_600_000)

    assert seed.clock.real_ms("next boot", 0, SAVED_MS + 9_000) == machine.time_ms + 9_000


@pytest.mark.parametrize("keep_ttl", [False, True])
def test_a_standalone_node_stores_the_clock_of_its_restore(restored, tmp_path, keep_ttl):
    _, seed = restored(cluster(), keep_ttl=keep_ttl)
    folder = str(tmp_path / "state")
    home = DataDirectory(OS_FILES, folder, CLUSTER_ID, "n1", None, "fsync", 2**20, "boot")
    created = JoinAnswer(CLUSTER_ID, "n1#0", "n1", "", 1, "granted", configuration=CONFIGURATION)

    opened = procedure._restore(home, created, seed)
    opened.wal.close(clean=True)

    assert ClockFile(OS_FILES, folder, opened.recovered.identity).read() == seed.clock
