"""The file of a backup, which is completed in place."""

import errno
import os
from contextlib import closing
from pathlib import Path
from unittest.mock import DEFAULT, Mock

import pytest

from raftcache.errors import CorruptRecord
from raftcache.storage.backup import SnapshotStream, stream_of, write_backup
from raftcache.storage.files import OS_FILES
from raftcache.storage.restore import load_keyspace
from raftcache.storage.snapshot_export import read_export, write_snapshot
from raftcache.storage.snapshot_file import SYNC_BYTES, SnapshotFailed
from raftcache.storage.snapshot_format import SnapshotMeta, SnapshotTime
from tests.raftcache.store.elements import Store, push
from tests.raftcache.store.snapshots import slices_of

from .builders import CLUSTER_ID
from .snapshots import CONFIGURATION

VALUE_BYTES = SYNC_BYTES // 2
KEYS = [b"key-%d" % number for number in range(7)]


class Download:
    """A file that can only be read in parts."""

    def __init__(self, data):
        self.data = data
        self.size_bytes = len(data)

    def raw_read(self, offset, count):
        return self.data[offset : offset + count]


@pytest.fixture
def snapshot(tmp_path):
    """The bytes of a snapshot that begins with a large expired list, and has a large history."""
    store = Store()
    for _ in range(5):
        store(push(b"expired", b"secret" * (VALUE_BYTES // 6)))
    store(op="expire", key=b"expired", ttl_ms=1_000)
    for key in KEYS:
        store(op="set", key=key, value=b"secret" * (VALUE_BYTES // 6))
        store(op="set", key=key, value=bytes(VALUE_BYTES))
    machine = store.machine
    taken = SnapshotTime(1, machine.time_ms + 1_000)
    position = machine.last_applied, 1, CONFIGURATION
    meta = SnapshotMeta(*position, machine.store_rev, machine.command_version, taken)
    stored = write_snapshot(OS_FILES, str(tmp_path), CLUSTER_ID, meta, slices_of(machine))
    return Path(stored.path).read_bytes()


def test_a_backup_has_the_size_of_the_data_and_the_position_of_its_snapshot(snapshot, tmp_path):
    stream = stream_of(Download(snapshot), "the snapshot")
    file = tmp_path / "backup"

    write_backup(stream, str(file))

    assert b"secret" not in file.read_bytes()
    assert file.stat().st_size == pytest.approx(len(KEYS) * VALUE_BYTES, rel=0.001)
    with closing(read_export(str(file))) as backup:
        assert (backup.cluster_id, backup.meta) == (CLUSTER_ID, stream.meta)
        assert load_keyspace(backup, lambda *_: None).keys_after(None, 99) == KEYS


@pytest.mark.parametrize("offset", [20, 1_000, -1_000, -10])
def test_damage_is_noticed_also_in_the_parts_that_are_left_out(snapshot, tmp_path, offset):
    damaged = bytearray(snapshot)
    damaged[offset] ^= 1

    with pytest.raises(CorruptRecord, match="the snapshot is damaged at byte"):
        write_backup(stream_of(Download(bytes(damaged)), "the snapshot"), str(tmp_path / "backup"))


@pytest.mark.parametrize("call", ["create", "write", "sync"])
def test_a_backup_fails_if_any_single_call_of_the_disk_fails(tmp_path, monkeypatch, call):
    store = Store()
    for key in KEYS:
        store(op="set", key=key, value=bytes(500))
    machine = store.machine
    position = machine.last_applied, 1, CONFIGURATION
    meta = SnapshotMeta(*position, machine.store_rev, machine.command_version)
    monkeypatch.setattr("raftcache.storage.backup.SYNC_BYTES", 1_500)

    def back_up(name, outcomes=None):
        files = Mock(wraps=OS_FILES)
        getattr(files, call).side_effect = outcomes
        monkeypatch.setattr("raftcache.storage.backup.OS_FILES", files)
        stream = SnapshotStream(CLUSTER_ID, meta, iter(slices_of(machine, 1_000)))
        write_backup(stream, str(tmp_path / name))
        return files

    sound = back_up("complete")
    assert sound.write.call_count >= 6, "both passes have a first, a middle and a last block"
    calls = getattr(sound, call).call_count
    for failing in range(calls):
        outcomes = [DEFAULT] * calls
        outcomes[failing] = OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        with pytest.raises(SnapshotFailed, match=r"could not write .*: No space left"):
            back_up(f"failed-{failing}", outcomes)
