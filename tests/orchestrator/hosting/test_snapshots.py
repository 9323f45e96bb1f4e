"""`snapshot save` and `restore`: nothing is lost on the way, and nothing is deleted in vain."""

import shutil
from contextlib import closing
from operator import itemgetter
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple

import msgspec
import pytest

from orchestrator import progress
from orchestrator.admin import snapshots
from orchestrator.admin.observe.probe import ProbeResult
from orchestrator.errors import (
    BadConfiguration,
    CheckFailed,
    NoCluster,
    NoQuorum,
    TryAgain,
    UsageError,
)
from orchestrator.hosting.cluster import Cluster
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.paths import Paths
from orchestrator.hosting.folder.state import load, new_state, save
from orchestrator.hosting.lifecycle import new_cluster
from orchestrator.hosting.lifecycle.new_cluster import bootstrap_nodes
from orchestrator.hosting.lifecycle.snapshots import restore_snapshot, save_snapshot
from orchestrator.hosting.lifecycle.start import plan_start
from orchestrator.hosting.temporary import TemporaryCluster
from orchestrator.progress import ProgressNotes
from raftcache.client import Client, Set
from raftcache.errors import RaftCacheError
from raftcache.raft.configuration import Member, bootstrap_configuration
from raftcache.storage.files import OS_FILES
from raftcache.storage.identity import read_identity
from raftcache.storage.snapshot_catalog import SnapshotCatalog
from raftcache.storage.snapshot_export import read_export
from raftcache.storage.snapshot_file import SnapshotWriter
from raftcache.storage.snapshot_format import SnapshotMeta
from raftcache.store.commands import Set as SetCommand
from raftcache.store.commands import encode_commands
from raftcache.store.machine import StateMachine

KEYS = 50
BOUND_S = 60.0
"""How long a call may take before it is a defect, on however busy a host."""


@pytest.fixture
def paths(tmp_path: Path) -> Paths:
    (tmp_path / "cluster.yaml").write_text("nodes: 3\nbase_port: auto\n")
    return Paths(tmp_path / ".cluster", tmp_path / "cluster.yaml")


@pytest.fixture
def saved(tmp_path: Path) -> Path:
    """A file as `save` leaves it, with some keys of which each was written once."""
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


def test_every_node_begins_with_the_saved_data(paths: Paths, saved: Path) -> None:
    restored = restore_snapshot(paths, saved, nodes=5)

    state = load(paths)
    assert state is not None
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
        newest = SnapshotCatalog(OS_FILES, folder, state.cluster_id).newest()
        assert identity is not None
        assert newest is not None
        assert identity.cluster_id == state.cluster_id
        assert newest.meta.store_rev == restored.next_revision - 1 > KEYS
        # Who votes are the new nodes, not those from which it was taken.
        assert newest.meta.configuration == identity.configuration
        assert len(identity.configuration.members) == 5


def test_a_cluster_that_is_there_is_not_replaced_unasked(paths: Paths, saved: Path) -> None:
    cluster_id = cluster_of(paths)

    with pytest.raises(BadConfiguration) as caught:
        restore_snapshot(paths, saved)

    assert caught.value.message == (
        "there is a cluster here already, 'demo' of 3 nodes; a restore makes a new one"
    )
    assert "--wipe" in caught.value.hint
    state = load(paths)
    assert state is not None
    assert state.cluster_id == cluster_id


@pytest.mark.parametrize("damage", ["missing", "cut", "flipped", "of another kind"])
def test_restore_of_an_invalid_file_deletes_no_data(paths: Paths, saved: Path, damage: str) -> None:
    """Even with --wipe: all of it is read before anything is deleted."""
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

    state = load(paths)
    assert state is not None
    assert state.cluster_id == cluster_id
    assert (paths.nodes / "n1").is_dir()


@pytest.mark.parametrize("made", [0, 1, 2, 3])
def test_a_restore_that_was_interrupted_can_only_be_repeated(
    paths: Paths, saved: Path, made: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`up` would begin with some nodes full and some empty: those might be the majority."""

    def killed(*arguments: object) -> None:
        state = msgspec.convert(msgspec.to_builtins(arguments[1]), type(arguments[1]))
        del state.nodes[made:]  # type: ignore[attr-defined]  # a ClusterState
        bootstrap_nodes(arguments[0], state, *arguments[2:])  # type: ignore[arg-type]  # likewise
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(new_cluster, "bootstrap_nodes", killed)
        with pytest.raises(KeyboardInterrupt):
            restore_snapshot(paths, saved)

    with pytest.raises(BadConfiguration, match="restoring a snapshot was interrupted"):
        plan_start(paths)

    told: list[str] = []
    assert restore_snapshot(paths, saved, notify=told.append).contents.keys == KEYS
    assert told == ["an earlier restore was interrupted, and is repeated"]
    assert plan_start(paths).first is False


def test_a_cluster_in_memory_is_not_deleted_for_a_restore_that_it_cannot_take(paths, saved):
    cluster_id = cluster_of(paths)
    paths.file.write_text("storage: {durability: memory}\n")

    with pytest.raises(BadConfiguration, match="nothing was restored or deleted: durability"):
        restore_snapshot(paths, saved, wipe=True)

    assert load(paths).cluster_id == cluster_id


def test_a_long_restore_reports_each_step(paths, saved, monkeypatch):
    monkeypatch.setattr(progress, "NOTIFY_SECONDS", 0.0)
    told = []

    restore_snapshot(paths, saved, nodes=2, notify=told.append)

    assert list(dict.fromkeys(line.partition(":")[0] for line in told)) == [
        "reading the snapshot",
        "writing copy 1 of the data",
        "writing copy 2 of the data",
    ]


def test_a_long_offline_save_reports_each_step(paths, saved, monkeypatch):
    restore_snapshot(paths, saved, nodes=1)
    monkeypatch.setattr(progress, "NOTIFY_SECONDS", 0.0)
    told = []

    save_snapshot(paths, saved, force=True, offline=True, notify=told.append)

    assert list(dict.fromkeys(line.partition(":")[0] for line in told)) == [
        "checking the files of n1",
        "reading the snapshot",
        "writing the snapshot",
        "copying the snapshot",
    ]
    with closing(read_export(str(saved))) as reader:
        assert reader.meta.taken is not None


def test_a_save_adds_the_time_to_the_snapshot_of_an_older_node(tmp_path, saved):
    target = tmp_path / "target"

    with closing(read_export(str(saved))) as old:
        contents = snapshots.export_to(old, target, ProgressNotes(), force=False)
        with closing(read_export(str(target))) as new:
            assert (old.meta.taken, new.meta.taken.cluster_ms) == (None, 0)
            assert list(new.slices()) == list(old.slices())

    assert contents.size_bytes == target.stat().st_size
    assert not list(tmp_path.glob("snapshot-*"))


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
def test_snapshot_restores_into_a_cluster_of_another_size(tmp_path: Path) -> None:
    """Keys, values and revisions; and what is written next has a revision above all of them."""
    target = tmp_path / "saved.snapshot"
    with TemporaryCluster(5, prefix="raftcache-test-") as site:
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
        assert leader is not None
        restored.kill(leader)
        with Client(restored.client_endpoints, timeout=BOUND_S) as client:
            assert client.get("key-0001") == b"changed"


def no_quorum(paths: Paths, target: Path) -> NoQuorum:
    """Try to save until the leader has noticed that it is alone."""
    while True:
        try:
            save_snapshot(paths, target, seconds=2)
        except NoQuorum as error:
            return error
        except TryAgain:
            continue
        pytest.fail("nobody was left to agree")


@pytest.mark.processes
def test_snapshot_can_be_saved_from_the_only_surviving_node(tmp_path: Path) -> None:
    """No leader, no agreement: but what it has applied was agreed upon once."""
    target = tmp_path / "saved.snapshot"
    with TemporaryCluster(3, prefix="raftcache-test-") as site:
        site.up()
        paths = site.cluster.paths
        with Client(list(site.endpoints.values()), timeout=BOUND_S) as client:
            revision = client.set("kept", "value")
        left = site.cluster.wait("leader").leader
        assert left is not None
        site.cluster.kill(*(name for name in site.endpoints if name != left), wait=False)

        caught = no_quorum(paths, target)
        assert f"--from {left}" in caught.hint
        assert not target.exists()
        with pytest.raises(UsageError, match="is not a node that runs"):
            save_snapshot(paths, target, node="n9")
        saved = save_snapshot(paths, target, node=left)

        assert (saved.node, saved.contents.revision, saved.contents.keys) == (left, revision, 1)
        restore_snapshot(paths, target, wipe=True)
        restored = Cluster(paths)
        restored.up()
        with Client(restored.client_endpoints, timeout=BOUND_S) as client:
            assert client.get("kept") == b"value"


@pytest.mark.processes
def test_the_log_of_the_last_node_with_data_can_be_saved(tmp_path: Path) -> None:
    """It was restarted, so it can't tell which entries were committed."""
    target = tmp_path / "saved.snapshot"
    with TemporaryCluster(3, prefix="raftcache-test-") as site:
        site.up()
        cluster, paths = site.cluster, site.cluster.paths
        with Client(list(site.endpoints.values()), timeout=BOUND_S) as client:
            client.set("kept", "value")
        cluster.down()
        for lost in ("n1", "n3"):
            shutil.rmtree(paths.data(lost))

        with pytest.raises(TryAgain, match="n1, n3 lost their state") as caught:
            cluster.up()
        assert "--from n2 --offline" in caught.value.hint
        with pytest.raises(NoQuorum, match="without a majority") as caught:
            save_snapshot(paths, target, node="n2")
        assert "--offline --from n2" in caught.value.hint
        with pytest.raises(UsageError, match="this one runs"):
            save_snapshot(paths, target, node="n2", offline=True)
        cluster.down()
        with pytest.raises(UsageError, match="no node 'n9'"):
            save_snapshot(paths, target, node="n9", offline=True)
        with pytest.raises(CheckFailed, match="nothing was saved"):
            save_snapshot(paths, target, node="n1", offline=True)
        assert not target.exists()

        assert save_snapshot(paths, target, node="n2", offline=True).contents.keys == 1

        restore_snapshot(paths, target, wipe=True)
        restored = Cluster(paths)
        restored.up()
        with Client(restored.client_endpoints, timeout=BOUND_S) as client:
            assert client.get("kept") == b"value"


class Writing(NamedTuple):
    """The snapshot is not ready yet. None: the node is too old to tell its progress."""

    written_bytes: int | None


class TakesSnapshots:
    """In place of a prober: a node that answers with one snapshot after the other."""

    def __init__(self, monkeypatch):
        self.now = 0.0
        self.answers = []
        """For each request the revision of a snapshot, or how far it is."""
        self.told = []
        monkeypatch.setattr(progress, "time", SimpleNamespace(monotonic=lambda: self.now))

    def take(self, *answers, seconds=None):
        """Return the revision of the snapshot that is accepted, if at least 7 is wanted."""
        self.answers = list(answers)
        admin = SimpleNamespace(admin_prober=lambda _name: self)
        notes = ProgressNotes(self.told.append)
        return snapshots.take_snapshot(admin, "n1", 7, seconds, itemgetter("snapshot_rev"), notes)

    def ask(self, names, fields, _seconds):
        self.last = self.answers.pop(0)
        reply = {"ok": True, "snapshot_rev": self.last}
        if isinstance(self.last, Writing):
            self.now += fields["timeout_ms"] / 1_000
            reply = {"ok": False, "error": "timeout", "message": "too slow"}
        return dict.fromkeys(names, ProbeResult(sent=True, reply=reply))

    def statuses(self, _names, _seconds):
        written = self.last.written_bytes
        return {"n1": {} if written is None else {"snapshot_progress": {"bytes": written}}}

    def close(self):
        """Nothing is open."""


@pytest.fixture
def node(monkeypatch):
    return TakesSnapshots(monkeypatch)


ADVANCING = [Writing(mebibytes * 2**20) for mebibytes in range(1, 1_000)]


def test_save_ignores_a_snapshot_begun_before_the_request(node):
    """It may lack what was acknowledged since."""
    assert node.take(6, 7, 8) == 7
    with pytest.raises(TryAgain, match="n1 took 3 snapshots, and none could be copied"):
        node.take(0, 5, 6, 7)


def test_a_save_waits_for_as_long_as_the_snapshot_grows(node):
    assert node.take(*ADVANCING, 7) == 7

    assert node.now > 10 * snapshots.SAVE_SECONDS
    assert node.told[0] == "n1 writes a snapshot: 1MiB so far"


@pytest.mark.parametrize("stuck", [ADVANCING[9], Writing(None)])
def test_a_save_ends_after_a_minute_without_progress(node, stuck):
    with pytest.raises(TryAgain, match="not ready after 60 s without progress; nothing was saved"):
        node.take(*ADVANCING[:10], *[stuck] * 100)

    assert node.now == 10 * snapshots.POLL_SECONDS + 60


def test_a_timeout_limits_all_tries_together_in_spite_of_progress(node):
    with pytest.raises(TryAgain, match="not ready after 25 s; nothing was saved"):
        node.take(*ADVANCING[:10], 0, *ADVANCING, seconds=25)

    assert node.now == 25


def test_a_file_is_replaced_by_the_second_save_only_when_that_is_asked_for(
    tmp_path: Path, saved: Path
) -> None:
    target = tmp_path / "target"
    target.write_text("of before")
    reader = read_export(str(saved))

    with pytest.raises(RaftCacheError):
        snapshots._export(reader, target, force=False)
    assert target.read_text() == "of before"
    snapshots._export(reader, target, force=True)

    reader.close()
    assert target.read_bytes() == saved.read_bytes()
    assert [path.name for path in tmp_path.glob("target*")] == ["target"]
