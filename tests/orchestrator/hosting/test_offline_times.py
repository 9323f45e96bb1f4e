"""Keys count the time since a stop when their data is read from the folders of the nodes."""

from contextlib import closing
from types import SimpleNamespace

import pytest

from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder import offline_export
from orchestrator.hosting.folder.paths import Paths
from orchestrator.hosting.folder.state import new_state
from orchestrator.hosting.lifecycle import recover
from orchestrator.hosting.standalone import launch
from orchestrator.progress import ProgressNotes
from orchestrator.verification.simulation.world.host import CLUSTER_ID
from raftcache.storage.clock_file import CLOCK_NAME, ClockFile, ClockRecord
from raftcache.storage.files import OS_FILES
from raftcache.storage.identity import read_identity
from raftcache.storage.snapshot_export import read_export
from tests.support.damaged_folders import files_of

HOUR_MS = 3_600_000


@pytest.fixture
def paths(tmp_path, monkeypatch):
    """The host has booted 10 hours ago, and its wall clock shows 20 hours."""
    monkeypatch.setattr(offline_export, "boot_clock_id", lambda _: "this boot")
    monkeypatch.setattr(offline_export, "since_boot_s", lambda: 10 * 3_600)
    wall_clock = SimpleNamespace(time_ns=lambda: 20 * HOUR_MS * 1_000_000)
    monkeypatch.setattr(offline_export, "time", wall_clock)
    return Paths(tmp_path / ".cluster", None)


@pytest.fixture
def state():
    state = new_state(Spec(), 3, 7400)
    state.cluster_id = CLUSTER_ID
    return state


def put(paths, name, boot_id="this boot", *, missed=0):
    """Write the folder of a node whose cluster time has stood still for an hour."""
    folder = paths.data(name)
    folder.mkdir(mode=0o700, parents=True)
    for file, data in files_of(name, missed).items():
        if file != CLOCK_NAME:
            (folder / file).write_bytes(data)
    if boot_id is not None:
        clock = ClockFile(OS_FILES, str(folder), read_identity(OS_FILES, str(folder)))
        assert clock.write(ClockRecord(boot_id, 0, 0, HOUR_MS))


def hours_of(snapshot):
    return round(snapshot.meta.taken.cluster_ms / HOUR_MS)


@pytest.mark.parametrize(("boot_id", "hours"), [("this boot", 9), ("last boot", 19), (None, 0)])
def test_an_offline_save_counts_the_stop(paths, state, boot_id, hours):
    for name in state.voters():
        put(paths, name, boot_id)

    data = offline_export.data_on_disk(paths, state, ProgressNotes())

    assert hours_of(offline_export.snapshot_stream(data, CLUSTER_ID, ProgressNotes())) == hours


@pytest.mark.parametrize(("boot_id", "hours"), [("this boot", 9), (None, 0)])
def test_a_recovery_takes_the_time_of_a_node_with_all_entries(paths, state, boot_id, hours):
    put(paths, "n1", boot_id)
    put(paths, "n3", missed=1)
    found = recover._FolderReader(paths, state, print).read()

    assert hours_of(recover._stream_of(found, paths, state, ProgressNotes())) == hours


@pytest.mark.parametrize(("keep_ttl", "hours"), [(False, 9), (True, 0)])
def test_a_restore_from_a_folder_counts_the_stop_without_keep_ttl(paths, tmp_path, keep_ttl, hours):
    put(paths, "n1")
    old = paths.data("n1")

    settings = launch._restore_settings(
        str(old.parent), tmp_path / old.name, tmp_path, ProgressNotes(), keep_ttl=keep_ttl
    )

    with closing(read_export(settings["restore"])) as reader:
        assert hours_of(reader) == hours
