"""Folders with the backups of several clusters."""

import os
from contextlib import chdir
from pathlib import Path

import pytest

from orchestrator.errors import BadConfiguration
from orchestrator.hosting.folder.backups import BackupFolder, describe_folder
from orchestrator.hosting.standalone.launch import _restore_settings
from orchestrator.progress import ProgressNotes
from raftcache.raft.configuration import Configuration
from raftcache.storage.files import OS_FILES
from raftcache.storage.snapshot_export import write_snapshot
from raftcache.storage.snapshot_format import SnapshotMeta, SnapshotTime
from tests.support.shell import run_here

OURS, THEIRS = "a" * 32, "b" * 32


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "backups").mkdir()
    (tmp_path / "cluster.yaml").write_text("nodes: 1\n")
    with chdir(tmp_path):
        yield tmp_path / "backups"


def backup(folder, year, cluster_id=OURS, name="demo-202{}0101T000000.000Z.snapshot"):
    meta = SnapshotMeta(1, 1, Configuration(voters=()), 1, taken=SnapshotTime(year, 0))
    stored = write_snapshot(OS_FILES, str(folder), cluster_id, meta, [b"data"])
    return Path(stored.path).rename(folder / name.format(year))


@pytest.mark.parametrize(("keep", "left"), [(1, [1]), (2, [1, 3]), (4, [1, 2, 3])])
def test_only_the_oldest_backups_of_this_cluster_are_deleted(folder, keep, left):
    ours = {year: backup(folder, year) for year in (1, 2, 3)}
    truncated = backup(folder, 4)
    os.truncate(truncated, truncated.stat().st_size - 1)
    others = [truncated, backup(folder, 0, THEIRS), backup(folder, 5, THEIRS)]
    others += [backup(folder, 0, name="other-demo-202{}0101T000000.000Z.snapshot")]
    others += [backup(folder, 0, name="demo-202{}0101T000000.000Z.snapshot.old")]

    # The new file has the oldest name, as after the clock was set back.
    BackupFolder(folder, "demo").delete_oldest(ours[1], OURS, keep)

    assert set(folder.iterdir()) == {*map(ours.get, left), *others}


@pytest.mark.parametrize(
    "command",
    [
        "snapshot inspect",
        "snapshot restore",
        "check",
        "chaos run",
        "status --file",
        "node --config",
    ],
)
def test_a_command_that_gets_a_folder_names_its_newest_backup(folder, command):
    assert "this is a folder; name a file" in run_here(*command.split(), "backups")[2]
    backup(folder, 2, name="a")
    backup(folder, 1, name="b")
    (folder / "c.snapshot").touch()

    code, _, err = run_here(*command.split(), "backups")

    assert code in {64, 78}
    assert "this is a folder of backups; the newest is backups/a" in err


def test_a_node_is_not_restored_from_a_folder_of_backups(folder, tmp_path):
    backup(folder, 1)
    newest = backup(folder, 2, THEIRS)

    with pytest.raises(BadConfiguration, match=f"of 2 different clusters; .*{newest.name}"):
        _restore_settings("backups", tmp_path / "state", tmp_path, ProgressNotes())


def test_a_new_backup_has_a_name_by_which_it_is_deleted_later(folder):
    backups = BackupFolder(folder, "my demo")
    older = backup(folder, 1, name=backups.new_file().name)

    assert backups.delete_oldest(backup(folder, 2), OURS, keep=1) == [older]


@pytest.mark.parametrize(
    ("cluster_id", "owners"), [(OURS, ""), (THEIRS, " of 2 different clusters")]
)
def test_a_backup_without_a_time_is_as_old_as_its_file(folder, cluster_id, owners):
    meta = SnapshotMeta(1, 1, Configuration(voters=()), 1)
    undated = write_snapshot(OS_FILES, str(folder), cluster_id, meta, [b"data"]).path
    os.utime(Path(undated).rename(folder / "undated"), (10**9, 10**9))
    backup(folder, 10**12 + 1, name="newer")

    assert describe_folder(folder).startswith(f"this is a folder of backups{owners};")
    assert describe_folder(folder).endswith("newer")
