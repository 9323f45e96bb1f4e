"""`recover` checks its decisions again, and an unfinished recovery can be undone."""

import shutil
from pathlib import Path

import pytest

from orchestrator.errors import BadConfiguration, CheckFailed, UsageError
from orchestrator.hosting.cluster import Cluster
from orchestrator.hosting.folder import data_folders
from orchestrator.hosting.folder.data_folders import stored_files
from orchestrator.hosting.folder.state import load
from orchestrator.hosting.lifecycle import new_cluster, recover, recovery_folder
from orchestrator.hosting.lifecycle.recovery_folder import undo_outdated_recovery
from orchestrator.hosting.lifecycle.recovery_space import missing_space
from raftcache.storage.files import OsFiles
from tests.support.settling import settle
from tests.support.shell import SMALL_LOG, cluster_in

pytestmark = pytest.mark.processes

LOST = ("n1", "n2")
STEPS = [
    (recover, "write_plan"),
    (recover, "save_backup"),
    (recovery_folder, "move_data"),
    (recover, "clear_folders"),
    (new_cluster, "bootstrap"),
    (recover, "save"),
    (recover, "keep_old_folders"),
]


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    """The nodes of a stopped cluster. Only n1 and n2 have the key `late`."""
    with cluster_in(tmp_path_factory.mktemp("original"), SMALL_LOG + "base_port: auto\n") as shell:
        shell.document("set", "early", "1")
        settle(Cluster.at(shell.folder / "cluster.yaml"))
        shell.document("stop", "n3")
        shell.document("set", "late", "1")
    return shell.folder / ".cluster/nodes"


@pytest.fixture
def paths(original, tmp_path, monkeypatch):
    """A copy without the folders of n1 and n2, whose recovery starts no process."""
    lost = shutil.ignore_patterns(*LOST)
    shutil.copytree(original.parents[1], tmp_path / "app", symlinks=True, ignore=lost)
    monkeypatch.setattr(recover, "start_cluster", lambda *_, **__: None)
    return Cluster.at(tmp_path / "app/cluster.yaml").paths


def contents(nodes):
    files = [file for folder in nodes.glob("n?") for file in stored_files(folder)]
    return {file.relative_to(nodes): file.read_bytes() for file in files}


def run(paths, confirm=lambda _: None):
    return recover.recover_cluster(paths, confirm, print)


def interrupt(paths, module, name):
    step = getattr(module, name)

    def interrupted(*arguments, **options):
        step(*arguments, **options)
        raise KeyboardInterrupt

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(module, name, interrupted)
        with pytest.raises(KeyboardInterrupt):
            run(paths)


def put_back(original, paths, names=LOST):
    for name in names:
        shutil.copytree(original / name, paths.data(name), dirs_exist_ok=True)


def link(paths):
    paths.data("n3").symlink_to(paths.data("n3").rename(paths.state.with_name("disk")))


@pytest.mark.parametrize("is_linked", [False, True])
@pytest.mark.parametrize("step", STEPS, ids=lambda step: step[1])
def test_folders_that_are_put_back_undo_the_recovery(original, paths, step, is_linked):
    before = load(paths)
    if is_linked:
        link(paths)
    interrupt(paths, *step)
    put_back(original, paths)

    with pytest.raises(UsageError, match="no recovery is needed"):
        run(paths)

    assert (contents(paths.nodes), load(paths)) == (contents(original), before)
    assert paths.data("n3").is_symlink() == is_linked
    assert (paths.data("n3") / "clock").read_bytes() == (original / "n3/clock").read_bytes()


def test_up_returns_to_the_old_cluster_after_an_interrupted_undo(original, paths):
    link(paths)
    interrupt(paths, data_folders, "_copy")
    interrupt(paths, recover, "save")
    put_back(original, paths)
    interrupt(paths, recovery_folder, "move_file")

    cluster = Cluster(paths)
    try:
        assert cluster.up().view.ready
    finally:
        cluster.down()

    assert b"late" in (paths.data("n3") / "wal-00000001.seg").read_bytes()
    assert not list(paths.nodes.glob("all.*"))


def test_a_recovery_without_a_plan_deletes_no_data(original, paths):
    interrupt(paths, recover, "bootstrap_nodes")
    paths.recovery_snapshot.with_name("plan.json").unlink()
    put_back(original, paths)
    before = sorted(map(Path.read_bytes, stored_files(paths.nodes)))

    undo_outdated_recovery(paths, print)

    assert contents(paths.nodes) == contents(original)
    assert sorted(map(Path.read_bytes, stored_files(paths.nodes))) == before


def test_the_snapshot_is_kept_if_its_sources_were_deleted(original, paths):
    interrupt(paths, recover, "clear_folders")
    shutil.rmtree(paths.recovery_snapshot.with_name("n3"))
    put_back(original, paths, ["n1"])

    assert run(paths).findings["folders"][0]["damaged"] is False
    assert list(paths.nodes.glob("all.damaged-*/unused.snapshot"))


def test_folders_that_return_during_the_question_are_not_rebuilt(original, paths):
    with pytest.raises(UsageError, match="no recovery is needed"):
        run(paths, lambda _: put_back(original, paths))

    assert contents(paths.nodes) == contents(original)


def test_folders_that_return_while_the_snapshot_is_written_stay(original, paths, monkeypatch):
    replay = recover.replay
    monkeypatch.setattr(recover, "replay", lambda *all_: put_back(original, paths) or replay(*all_))

    with pytest.raises(BadConfiguration, match="changed meanwhile"):
        run(paths)

    assert contents(paths.nodes) == contents(original)


@pytest.mark.parametrize(
    "name", ["n1.removed-20260101T000000", "n1.damaged-20260101T000000", "all.damaged-1/n1"]
)
def test_a_kept_folder_is_read_and_its_loss_is_a_new_question(original, paths, name):
    kept = shutil.copytree(original / "n1", paths.nodes / name)
    has_late_key = []

    def confirm(found):
        has_late_key.append(any(b"late" in entry.data for entry in found.log.entries))
        assert not found.is_complete
        shutil.rmtree(kept, ignore_errors=True)

    run(paths, confirm)

    assert has_late_key == [True, False]


def test_the_space_is_checked_before_the_question(paths, monkeypatch):
    state, spec = load(paths), recover.read_spec(paths.file).spec
    before = set(paths.nodes.rglob("*"))
    monkeypatch.setattr(OsFiles, "free_bytes", lambda *_: 4 * 10 + 3 * 2 * spec.segment_bytes)

    assert not missing_space(paths, state, spec, 10)
    assert missing_space(paths, state, spec, 11)
    with pytest.raises(CheckFailed, match=r"the recovery needs .*; nothing was done"):
        run(paths, pytest.fail)
    assert set(paths.nodes.rglob("*")) == before
