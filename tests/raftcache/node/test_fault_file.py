"""A node follows the file with the fault rules of its cluster."""

import errno
import random
from types import SimpleNamespace
from unittest.mock import Mock

import msgspec
import pytest

from raftcache.common.formats.fault_file import FAULT_FILE
from raftcache.errors import DiskFailed
from raftcache.node import faulty_files, full_disk
from raftcache.node.fault_file import CHECK_MS, FaultFileReader
from raftcache.node.join import procedure
from raftcache.node.startup import DataDirectory, open_data_directory
from raftcache.protocol.fault_rules import DiskRule, FaultRule, StoredRules
from raftcache.protocol.join import JoinAnswer
from raftcache.storage.directory import bootstrap
from raftcache.storage.files import OS_FILES, replace_file
from raftcache.storage.identity import Identity
from raftcache.storage.wal_format import NEXT_NAME
from raftcache.transport.fault_injection import LinkFaults
from tests.raftcache.storage.snapshots import CONFIGURATION
from tests.support.full_disk import check_full_disk

CLUSTER_ID = "c" * 32
CUT = FaultRule(peer="n2", direction="out", drop=1.0)
SLOW = FaultRule(peer="n3", direction="out", delay_ms=5.0)


@pytest.fixture
def faults():
    return LinkFaults(random.Random(1), lambda: 0)


@pytest.fixture
def file(tmp_path):
    settings = SimpleNamespace(run_id="run", node_id="n1")
    return FaultFileReader(str(tmp_path / "n1.json"), settings)


def store(folder, run_id="run", **rules):
    (folder / FAULT_FILE).write_bytes(msgspec.json.encode(StoredRules(run_id=run_id, rules=rules)))


def test_node_takes_its_own_rules_at_intervals_or_at_once(tmp_path, file, faults):
    store(tmp_path, n1=[CUT], n2=[SLOW])
    assert (file.renew(faults, 0), faults.rules) == (True, (CUT,))

    store(tmp_path, n1=[CUT, SLOW])
    assert (file.renew(faults, CHECK_MS - 1), faults.rules) == (False, (CUT,))
    assert (file.renew(faults, CHECK_MS), faults.rules) == (True, (CUT, SLOW))

    store(tmp_path, n1=[])
    assert (file.renew(faults, CHECK_MS, at_once=True), faults.rules) == (True, ())


def test_rules_of_an_earlier_run_are_ignored(tmp_path, file, faults):
    store(tmp_path, "earlier run", n1=[CUT])

    assert (file.renew(faults, 0), faults.rules) == (False, ())


@pytest.mark.parametrize("contents", [None, b"", b'{"run_id": "run", "rules": {"n1": [7]}}'])
def test_missing_or_damaged_file_changes_nothing(tmp_path, file, faults, contents):
    store(tmp_path, n1=[CUT])
    file.renew(faults, 0)
    (tmp_path / FAULT_FILE).unlink()
    if contents is not None:
        (tmp_path / FAULT_FILE).write_bytes(contents)

    assert (file.renew(faults, CHECK_MS), faults.rules) == (False, (CUT,))


def test_rules_of_a_request_stay_until_the_file_has_other_rules_for_the_node(
    tmp_path, file, faults
):
    faults.replace([SLOW])
    store(tmp_path, n1=[], n2=[CUT])

    assert (file.renew(faults, 0), faults.rules) == (False, (SLOW,))


def store_disk(folder, run_id="run", node="n1", **rule):
    stored = StoredRules(run_id=run_id, rules={}, disks={node: DiskRule(**rule)})
    (folder / FAULT_FILE).write_bytes(msgspec.json.encode(stored))


@pytest.fixture
def handle(tmp_path):
    handle = OS_FILES.create(str(tmp_path / "data"))
    yield handle
    OS_FILES.close(handle)


def test_disk_has_the_plain_methods_except_during_a_fault(tmp_path, file, faults):
    file.renew(faults, 0)
    assert file.files.sync == OS_FILES.sync

    store_disk(tmp_path, full=True, delay_ms=0.0)
    assert not file.renew(faults, 0, at_once=True)
    assert (file.disk_fault(), file.files.free_bytes(str(tmp_path))) == ({"full": True}, 0)

    for other in ({"run_id": "earlier run"}, {"node": "n2"}):
        store_disk(tmp_path, full=True, **other)
        file.renew(faults, 0, at_once=True)
        assert (file.disk_fault(), file.files.sync) == ({}, OS_FILES.sync)


@pytest.mark.parametrize("call", ["sync", "sync_directory"])
def test_a_delay_begins_and_ends_without_the_loop(tmp_path, file, handle, monkeypatch, call):
    heal = Mock(side_effect=lambda _: store_disk(tmp_path))
    monkeypatch.setattr(faulty_files, "time", SimpleNamespace(monotonic=lambda: 0, sleep=heal))
    store_disk(tmp_path, delay_ms=60_000)

    getattr(file.files, call)(handle if call == "sync" else str(tmp_path))

    heal.assert_called_once_with(faulty_files.CHECK_SECONDS)


def test_a_full_disk_begins_and_ends_without_the_loop(tmp_path, file):
    check_full_disk(file.files, tmp_path, lambda: store_disk(tmp_path, full=True))

    store_disk(tmp_path)

    assert file.files.free_bytes(str(tmp_path)) > 0


@pytest.mark.parametrize("state", ["kept", "none"])
def test_a_start_on_a_full_disk_leaves_no_file_open(tmp_path, file, state):
    files = Mock(wraps=file.files)
    files.allocate = Mock()  # Some file systems can't reserve space.
    home = DataDirectory(files, str(tmp_path / "n1"), CLUSTER_ID, "n1", None, "os", 4_096, "boot")
    identity = Identity(
        cluster_id=CLUSTER_ID, node_id="n1", incarnation=1, configuration=CONFIGURATION, state=state
    )
    bootstrap(home.directory, identity, segment_bytes=home.segment_bytes)
    store_disk(tmp_path, full=True)

    with pytest.raises(DiskFailed, match="No space"):
        open_data_directory(home)

    opened = files.open.call_count + files.create.call_count + files.lock.call_count
    assert files.close.call_count == opened


def test_a_node_that_has_joined_waits_for_space(tmp_path, file, monkeypatch):
    heal = Mock(side_effect=lambda _: store_disk(tmp_path))
    monkeypatch.setattr(full_disk, "time", SimpleNamespace(sleep=heal))
    granted = JoinAnswer(
        CLUSTER_ID, "n2#1", "n1", "claim", 1, "granted", configuration=CONFIGURATION
    )
    monkeypatch.setattr(procedure, "Joiner", lambda **_: Mock(granted=granted))
    monkeypatch.setattr(procedure, "tick_ms_of", Mock())
    home = DataDirectory(
        file.files, str(tmp_path / "n1"), CLUSTER_ID, "n1", None, "fsync", 4_096, "boot"
    )
    process = procedure.JoinDependencies(lambda _: False, Mock(), Mock())
    store_disk(tmp_path, full=True)

    _, opened = procedure.join_cluster(Mock(), home, "", process)

    opened.wal.close(clean=True)
    assert (heal.call_count, opened.recovered.identity.state) == (1, "kept")


def new_home(folder, files, durability="fsync"):
    home = DataDirectory(
        files, str(folder / "n1"), CLUSTER_ID, "n1", None, durability, 4_096, "boot"
    )
    identity = Identity(
        cluster_id=CLUSTER_ID, node_id="n1", incarnation=1, configuration=CONFIGURATION
    )
    bootstrap(home.directory, identity, segment_bytes=home.segment_bytes)
    return home


def restart_on_full_disk(home, **changes):
    """Open and close the log as a new process would; return whether it had room."""
    files = faulty_files.FaultyFiles(lambda: DiskRule(full=True))
    wal = open_data_directory(home._replace(files=files, **changes)).wal
    wal.close(clean=True)
    return wal.has_room


@pytest.mark.parametrize("durability", ["fsync", "os"])
@pytest.mark.parametrize("end", ["kill", "stop"])
def test_a_restart_on_a_full_disk_gets_the_reserved_space_back(tmp_path, file, durability, end):
    files = Mock(wraps=file.files)
    home = new_home(tmp_path, files, durability)
    wal = open_data_directory(home).wal
    store_disk(tmp_path, full=True)
    if end == "kill":
        files.remove = Mock()
    wal.close(clean=end == "stop")

    assert restart_on_full_disk(home)
    assert not restart_on_full_disk(home, segment_bytes=2 * home.segment_bytes)
    assert restart_on_full_disk(home)


def test_a_disk_that_fills_up_after_a_stop_has_no_reserved_space(tmp_path):
    home = new_home(tmp_path, OS_FILES)
    open_data_directory(home).wal.close(clean=True)

    assert not restart_on_full_disk(home)


@pytest.mark.parametrize("end", ["reserved again", "healed"])
def test_the_space_of_the_reserved_segment_is_free_only_once(tmp_path, file, handle, end):
    files = file.files
    (tmp_path / NEXT_NAME).write_bytes(bytes(4_096))
    store_disk(tmp_path, full=True)
    files.remove(str(tmp_path / NEXT_NAME))
    with pytest.raises(OSError, match="No space"):
        files.allocate(handle, 4_097)

    if end == "healed":
        files.set_bypass(is_on=True)
        files.set_bypass(is_on=False)
    else:
        files.allocate(handle, 4_096)

    with pytest.raises(OSError, match="No space"):
        replace_file(files, str(tmp_path), "other", b"x")


@pytest.mark.feature("faults")
def test_a_start_waits_for_space_but_ends_at_an_io_error(tmp_path, monkeypatch):
    monkeypatch.setattr(full_disk, "ROOM_SECONDS", 0)
    files = Mock(wraps=OS_FILES)
    files.write.side_effect = [
        OSError(errno.ENOSPC, "No space left on device"),
        OSError(errno.EDQUOT, "Disk quota exceeded"),
        OSError(errno.EIO, "Input/output error"),
        AssertionError("the start was repeated after an I/O error"),
    ]

    with pytest.raises(DiskFailed, match="Input/output error"):
        full_disk.open_with_space(open_data_directory, new_home(tmp_path, files), Mock())
