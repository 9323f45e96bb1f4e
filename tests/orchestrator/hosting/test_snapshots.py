"""`snapshot save` and `snapshot restore` for a cluster on this host."""

import errno
import shutil
from contextlib import closing, nullcontext
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import msgspec
import pytest

from orchestrator import progress
from orchestrator.admin import snapshots
from orchestrator.errors import (
    BadConfiguration,
    CheckFailed,
    NoCluster,
    NoQuorum,
    TryAgain,
    UsageError,
)
from orchestrator.hosting.access import LocalAccess
from orchestrator.hosting.cluster import Cluster
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder import offline_export
from orchestrator.hosting.folder.paths import Paths
from orchestrator.hosting.folder.state import load, new_state, save
from orchestrator.hosting.lifecycle import new_cluster
from orchestrator.hosting.lifecycle import snapshots as local_saves
from orchestrator.hosting.lifecycle.new_cluster import bootstrap_nodes
from orchestrator.hosting.lifecycle.planning.observation import read_request
from orchestrator.hosting.lifecycle.snapshots import restore_snapshot, save_snapshot
from orchestrator.hosting.lifecycle.start import preview_start
from orchestrator.hosting.standalone import launch
from orchestrator.hosting.temporary import TemporaryCluster
from orchestrator.progress import ProgressNotes
from raftcache.client import Client, Set
from raftcache.errors import RaftCacheError
from raftcache.node.snapshots.download import PART_BYTES
from raftcache.raft.configuration import Member, bootstrap_configuration
from raftcache.settings import MIB
from raftcache.storage.files import OS_FILES
from raftcache.storage.identity import read_identity
from raftcache.storage.snapshot_catalog import SnapshotCatalog
from raftcache.storage.snapshot_export import read_export
from raftcache.storage.snapshot_file import SnapshotWriter
from raftcache.storage.snapshot_format import SnapshotMeta
from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import Set as SetCommand
from raftcache.store.model.commands import encode_commands
from raftcache.store.state.keyspace import Keyspace
from tests.support.settling import settle
from tests.support.shell import SMALL_LOG, run_here
from tests.support.waiting import BOUND_S, wait_until

KEYS = 50


@pytest.fixture
def paths(tmp_path: Path) -> Paths:
    (tmp_path / "cluster.yaml").write_text(SMALL_LOG + "nodes: 3\nbase_port: auto\n")
    return Paths(tmp_path / ".cluster", tmp_path / "cluster.yaml")


@pytest.fixture
def saved(tmp_path: Path) -> Path:
    """A saved snapshot with keys that were each written once."""
    machine = StateMachine()
    for index in range(1, KEYS + 1):
        machine.apply(index, encode_commands([SetCommand(b"key-%02d" % index, b"value")]))
    member = Member("n1#1", "n1", 1, "tcp://127.0.0.1:1", "tcp://127.0.0.1:2")
    meta = SnapshotMeta(KEYS, 4, bootstrap_configuration((member,)), machine.store_rev)
    writer = SnapshotWriter(OS_FILES, str(tmp_path), "a" * 32, meta)
    run = machine.begin_snapshot()
    while (piece := run.next_slice(64 * 1024)) is not None:
        writer.add(piece)
    path = tmp_path / "saved.snapshot"
    Path(writer.finish().path).rename(path)
    return path


def cluster_of(paths: Paths) -> str:
    """Make a cluster that has data; return its identity."""
    paths.make()
    state = new_state(Spec(), 3, 7400)
    state.bootstrapped = True
    save(paths, state)
    (paths.nodes / "n1").mkdir()
    return state.cluster_id


@pytest.fixture
def large_keys(monkeypatch) -> None:
    """Let each key count as 20 MiB."""
    monkeypatch.setattr(Keyspace, "data_bytes", property(lambda keys: len(keys) * 20 * MIB))


@pytest.mark.usefixtures("large_keys")
def test_a_restore_warns_of_too_much_data_before_it_deletes(paths: Paths, saved: Path) -> None:
    old_id = cluster_of(paths)
    warned = {}

    def warn(warning: str) -> None:
        warned[warning] = load(paths).cluster_id

    restored = restore_snapshot(paths, saved, wipe=True, keep_ttl=True, warn=warn)

    [warning] = restored.warnings
    assert "needs about 1000MiB, but cache.max_bytes allows 512MiB" in warning
    assert warned == {warning: old_id}


@pytest.mark.usefixtures("large_keys")
@pytest.mark.parametrize(("size", "warns"), [("999MiB", True), ("1000MiB", False)])
def test_a_standalone_node_warns_of_too_much_data(saved, monkeypatch, size, warns) -> None:
    monkeypatch.chdir(saved.parent)
    monkeypatch.setattr(launch.os, "execve", Mock())
    monkeypatch.setattr(launch.os, "umask", lambda mask: mask)

    notes = run_here("node", "--data", "n1", "--restore", saved.name, "--cache-max-bytes", size)[2]

    launch.os.execve.assert_called_once()
    assert ("but cache.max_bytes allows" in notes) == warns


def test_every_node_begins_with_the_saved_data(paths: Paths, saved: Path) -> None:
    restored = restore_snapshot(paths, saved, nodes=5)

    state = load(paths)
    assert (state.bootstrapped, state.restoring) == (True, "")
    assert restored.contents == snapshots.Contents(
        cluster_id="a" * 32,
        index=KEYS,
        revision=KEYS,
        keys=KEYS,
        size_bytes=saved.stat().st_size,
    )
    assert state.cluster_id != restored.contents.cluster_id
    for name in ("n1", "n2", "n3", "n4", "n5"):
        folder = str(paths.data(name))
        identity = read_identity(OS_FILES, folder)
        newest = SnapshotCatalog(OS_FILES, folder, state.cluster_id).find().newest
        assert identity.cluster_id == state.cluster_id
        assert newest.meta.store_rev == restored.next_revision - 1 > KEYS
        # The voters are the new nodes.
        assert newest.meta.configuration == identity.configuration
        assert len(identity.configuration.members) == 5


def test_restore_replaces_no_cluster_without_wipe(paths: Paths, saved: Path) -> None:
    cluster_id = cluster_of(paths)

    with pytest.raises(BadConfiguration, match="there is a cluster here already") as caught:
        restore_snapshot(paths, saved)

    assert "--wipe" in caught.value.hint
    assert load(paths).cluster_id == cluster_id


@pytest.mark.parametrize("damage", ["missing", "cut", "flipped", "of another kind"])
def test_restore_of_an_invalid_file_deletes_no_data(paths: Paths, saved: Path, damage: str) -> None:
    cluster_id = cluster_of(paths)
    data = bytearray(saved.read_bytes())
    match damage:
        case "missing":
            saved.unlink()
        case "cut":
            saved.write_bytes(data[:-1])
        case "flipped":
            data[len(data) // 2] ^= 1
            saved.write_bytes(data)
        case _:
            saved.write_text("nodes: 3\n")

    with pytest.raises(BadConfiguration):
        restore_snapshot(paths, saved, wipe=True)

    assert load(paths).cluster_id == cluster_id
    assert (paths.nodes / "n1").is_dir()


@pytest.mark.parametrize("made", [0, 1, 2, 3])
def test_a_restore_that_was_interrupted_can_only_be_repeated(
    paths: Paths, saved: Path, made: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After `up`, the nodes without data could be the majority."""

    def killed(paths, state, *rest):
        bootstrap_nodes(paths, msgspec.structs.replace(state, nodes=state.nodes[:made]), *rest)
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(new_cluster, "bootstrap_nodes", killed)
        with pytest.raises(KeyboardInterrupt):
            restore_snapshot(paths, saved)

    with pytest.raises(BadConfiguration, match="restoring a snapshot was interrupted"):
        preview_start(paths, read_request(paths), print)

    messages: list[str] = []
    assert restore_snapshot(paths, saved, notify=messages.append).contents.keys == KEYS
    assert messages == ["an earlier restore was interrupted, and is repeated"]
    assert preview_start(paths, read_request(paths), print).first is False


def test_a_cluster_in_memory_is_not_deleted_for_a_restore_that_it_cannot_take(paths, saved):
    cluster_id = cluster_of(paths)
    paths.file.write_text("storage: {durability: memory}\n")

    with pytest.raises(BadConfiguration, match=r"durability .*; nothing was restored or deleted"):
        restore_snapshot(paths, saved, wipe=True)

    assert load(paths).cluster_id == cluster_id


def test_a_long_restore_reports_each_step(paths, saved, monkeypatch):
    monkeypatch.setattr(progress, "NOTIFY_SECONDS", 0.0)
    messages = []

    restore_snapshot(paths, saved, nodes=2, notify=messages.append)

    assert list(dict.fromkeys(line.partition(":")[0] for line in messages)) == [
        "reading the snapshot",
        "writing copy 1 of the data",
        "writing copy 2 of the data",
    ]


def test_a_long_offline_save_reports_each_step(paths, saved, monkeypatch):
    restore_snapshot(paths, saved, nodes=1)
    monkeypatch.setattr(progress, "NOTIFY_SECONDS", 0.0)
    messages = []

    save_snapshot(paths, saved, force=True, offline=True, notify=messages.append)

    assert list(dict.fromkeys(line.partition(":")[0] for line in messages)) == [
        "checking the files of n1",
        "reading the snapshot",
        "writing the snapshot",
        "completing the backup",
    ]
    with closing(read_export(str(saved))) as reader:
        assert reader.meta.taken is not None


def test_a_save_adds_the_time_to_the_snapshot_of_an_older_node(tmp_path, saved):
    target = tmp_path / "target"

    with closing(read_export(str(saved))) as old:
        contents = snapshots.export_to(old, target, ProgressNotes(), force=False)
        with closing(read_export(str(target))) as new:
            assert (old.meta.taken, new.meta.taken.cluster_ms) == (None, 0)

    assert contents.keys == KEYS
    assert contents.size_bytes == target.stat().st_size
    assert set(tmp_path.iterdir()) == {saved, target}


def test_a_save_replaces_no_file_unasked_and_makes_no_folder(paths: Paths, saved: Path) -> None:
    with pytest.raises(UsageError, match="exists already") as caught:
        save_snapshot(paths, saved)
    assert caught.value.hint == "--force replaces it"
    with pytest.raises(UsageError, match="there is no such folder"):
        save_snapshot(paths, saved.parent / "nowhere" / "x")
    with pytest.raises(UsageError, match="is a folder"):
        save_snapshot(paths, saved.parent)
    with pytest.raises(NoCluster):
        save_snapshot(paths, saved, force=True)


@pytest.mark.processes
@pytest.mark.feature("backup")
def test_snapshot_restores_into_a_cluster_of_another_size(tmp_path: Path) -> None:
    target = tmp_path / "saved.snapshot"
    with TemporaryCluster(1, prefix="raftcache-test-") as site:
        site.up()
        with Client(list(site.endpoints.values()), timeout=BOUND_S) as client:
            for first in range(0, 1_000, 100):
                client.batch([Set(b"key-%04d" % n, b"%d" % n) for n in range(first, first + 100)])
            client.delete("key-0500")
            client.set("key-0001", "changed")
            before = {item.key: item for item in client.items("key-")}
            revision = client.set("last", "before the save")
            contents = save_snapshot(site.cluster.paths, target).contents
            client.set("lost", "after the save")
        site.cluster.down(wipe=True)
        assert (contents.keys, contents.revision) == (1_000, revision)

        next_revision = restore_snapshot(site.cluster.paths, target, nodes=3).next_revision
        restored = Cluster(site.cluster.paths)
        view = restored.up().view

        assert len(view.nodes) == 3
        with Client(restored.client_endpoints, timeout=BOUND_S) as client:
            assert {item.key: item for item in client.items("key-")} == before
            assert client.get("last") == b"before the save"
            assert client.get("lost") is None
            assert client.set("next", "x") == next_revision > revision + 1
            at = client.hash()["at"]
            hashes = [client.hash(each, at=at)["digest"] for each in restored.client_endpoints]
            assert len(set(hashes)) == 1
        leader = restored.wait("leader").leader
        restored.kill(leader)
        with Client(restored.client_endpoints, timeout=BOUND_S) as client:
            assert client.get("key-0001") == b"changed"


@pytest.mark.processes
def test_a_save_leaves_the_files_of_a_node_to_that_node(tmp_path: Path, monkeypatch) -> None:
    """A node can't count the disk space of a removed snapshot that another process keeps open."""
    open_file = Mock(wraps=OS_FILES.open)
    with TemporaryCluster(1, prefix="raftcache-test-") as site:
        site.up()
        with Client(list(site.endpoints.values()), timeout=BOUND_S) as client:
            for number in range(3):
                client.set(f"key-{number}", bytes(PART_BYTES))
        monkeypatch.setattr(OS_FILES, "open", open_file)

        saved = save_snapshot(site.cluster.paths, tmp_path / "saved.snapshot")

        folders = {Path(call.args[0]).resolve().parent for call in open_file.call_args_list}
        assert saved.contents.keys == 3
        assert site.cluster.paths.data(saved.node).resolve() not in folders


@pytest.mark.processes
@pytest.mark.parametrize("is_remote", [False, True])
def test_a_save_waits_for_a_leader_that_is_busy_or_being_elected(
    tmp_path: Path, monkeypatch, is_remote
) -> None:
    def without_leader(observe):
        leaders = iter([None, None])
        return lambda *given: msgspec.structs.replace(observe(*given), leader=next(leaders, "n1"))

    with TemporaryCluster(1, prefix="raftcache-test-") as site:
        site.up()
        for module, name in ((local_saves, "observe_once"), (snapshots, "current_view")):
            monkeypatch.setattr(module, name, without_leader(getattr(module, name)))
        paths, target = site.cluster.paths, tmp_path / "saved.snapshot"

        if is_remote:
            saved = snapshots.download_snapshot(
                LocalAccess(paths), target, node=None, force=False, seconds=None, notify=print
            )
        else:
            saved = save_snapshot(paths, target)

        assert (saved.node, saved.is_current) == ("n1", True)


def no_quorum(paths: Paths, target: Path) -> NoQuorum | None:
    """Return the error of a save, unless the leader has not noticed yet that it is alone."""
    with pytest.raises((NoQuorum, TryAgain)) as caught:
        save_snapshot(paths, target, seconds=0.5)
    return caught.value if caught.type is NoQuorum else None


@pytest.mark.processes
def test_snapshot_can_be_saved_from_the_only_surviving_node(tmp_path: Path) -> None:
    target = tmp_path / "saved.snapshot"
    with TemporaryCluster(2, prefix="raftcache-test-") as site:
        site.up()
        paths = site.cluster.paths
        with Client(list(site.endpoints.values()), timeout=BOUND_S) as client:
            revision = client.set("kept", "value")
        left = site.cluster.wait("leader").leader
        assert left is not None
        site.cluster.kill(*(name for name in site.endpoints if name != left), wait=False)

        caught = wait_until(lambda: no_quorum(paths, target))
        assert f"--from {left}" in caught.hint
        assert not target.exists()
        with pytest.raises(UsageError, match="is not a node that runs"):
            save_snapshot(paths, target, node="n9")
        saved = save_snapshot(paths, target, node=left)

        assert (saved.node, saved.contents.revision, saved.contents.keys) == (left, revision, 1)
        assert restore_snapshot(paths, target, wipe=True).contents.keys == 1


@pytest.mark.processes
def test_the_log_of_the_last_node_with_data_can_be_saved(tmp_path: Path) -> None:
    """After a restart, it does not know which entries were committed."""
    target = tmp_path / "saved.snapshot"
    with TemporaryCluster(3, prefix="raftcache-test-") as site:
        site.up()
        cluster, paths = site.cluster, site.cluster.paths
        with Client(list(site.endpoints.values()), timeout=BOUND_S) as client:
            client.set("kept", "value")
        settle(cluster)
        cluster.down()
        for lost in ("n1", "n3"):
            shutil.rmtree(paths.data(lost))

        with pytest.raises(TryAgain, match="n1 and n3 lost their state") as caught:
            cluster.up()
        assert "cluster.yaml recover " in caught.value.hint
        with pytest.raises(NoQuorum, match="without a majority") as caught:
            save_snapshot(paths, target, node="n2")
        assert "--offline --from n2" in caught.value.hint
        with pytest.raises(UsageError, match="this cluster is running"):
            save_snapshot(paths, target, node="n2", offline=True)
        cluster.down()
        with pytest.raises(UsageError, match="no node 'n9'"):
            save_snapshot(paths, target, node="n9", offline=True)
        with pytest.raises(CheckFailed, match="nothing was saved"):
            save_snapshot(paths, target, node="n1", offline=True)
        assert not target.exists()

        assert save_snapshot(paths, target, node="n2", offline=True).contents.keys == 1

        restore_snapshot(paths, target, wipe=True, nodes=1)
        restored = Cluster(paths)
        restored.up()
        with Client(restored.client_endpoints, timeout=BOUND_S) as client:
            assert client.get("kept") == b"value"


def test_a_save_to_a_full_disk_names_the_file(tmp_path, saved, monkeypatch):
    def fail(*_arguments):
        raise OSError(errno.ENOSPC, "full")

    monkeypatch.setattr(type(OS_FILES), "write", fail)

    with closing(read_export(str(saved))) as reader, pytest.raises(RaftCacheError) as caught:
        snapshots.export_to(reader, tmp_path / "target", ProgressNotes(), force=False)
    assert str(caught.value) == f"could not write {tmp_path / 'target'}: full"
    assert list(tmp_path.iterdir()) == [saved]


def test_a_file_is_replaced_by_the_second_save_only_when_that_is_asked_for(
    tmp_path: Path, saved: Path
) -> None:
    target = tmp_path / "target"
    target.write_text("old")
    reader = read_export(str(saved))

    with pytest.raises(UsageError, match="exists already"):
        snapshots.export_to(reader, target, ProgressNotes(), force=False)
    assert target.read_text() == "old"
    snapshots.export_to(reader, target, ProgressNotes(), force=True)

    with closing(reader), closing(read_export(str(target))) as copy:
        assert snapshots.contents_of(copy).keys == KEYS
    assert set(tmp_path.iterdir()) == {saved, target}
    assert target.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize(
    ("positions", "chosen"),
    [
        ([(1, 9), (2, 3), (2, 2)], "n2"),
        ([(2, 3), None, (2, 4)], "n3"),
        ([None, (2, 3), None], None),
    ],
)
def test_an_offline_save_takes_the_latest_log_of_a_majority(paths, monkeypatch, positions, chosen):
    """A position is the term and index of the last entry; None: unreadable. n4 is a learner."""
    state = new_state(Spec(), 4, 7400)
    state.nodes[3].voter = False

    def read(_directory, _cluster_id, name):
        if (position := [*positions, (9, 9)][int(name[1]) - 1]) is None:
            raise RaftCacheError("damaged")
        last = SimpleNamespace(term=position[0], index=position[1])
        return SimpleNamespace(entries=[last] * (name != "n2"), base=position[::-1])

    monkeypatch.setattr(offline_export, "_read", read)
    monkeypatch.setattr(offline_export, "_data", lambda name, *_: name)

    with nullcontext() if chosen else pytest.raises(CheckFailed, match="n1: damaged"):
        assert offline_export.data_on_disk(paths, state, ProgressNotes()) == chosen
