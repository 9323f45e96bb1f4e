"""The decisions of `recover`, for the folders of simulated nodes. No process is started."""

import shutil
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from orchestrator.errors import BadConfiguration, CheckFailed, UsageError
from orchestrator.hosting.config.cluster_file import read_spec
from orchestrator.hosting.folder.data_folders import cluster_id_in
from orchestrator.hosting.folder.paths import Paths
from orchestrator.hosting.folder.state import load, new_state, save
from orchestrator.hosting.lifecycle import recover, recovery_folder
from orchestrator.hosting.lifecycle.recovery_folder import undo_outdated_recovery
from orchestrator.hosting.lifecycle.recovery_space import missing_space
from orchestrator.verification.simulation.world.host import CLUSTER_ID
from raftcache.common.formats.incidents import DIVERGED_DATA
from raftcache.storage.files import OsFiles
from raftcache.storage.salvage import Position
from tests.support.damaged_folders import (
    files_of,
    last_index,
    with_damaged_log,
    with_damaged_snapshots,
)
from tests.support.shell import SMALL_LOG
from tests.support.views import node, view_of

NAMES = ["n1", "n2", "n3"]


@pytest.fixture
def paths(tmp_path, monkeypatch):
    """A stopped cluster in which only n3 has a folder. It lacks the last write."""
    paths = Paths(tmp_path / ".cluster", tmp_path / "cluster.yaml")
    paths.file.write_text(SMALL_LOG)
    paths.make()
    state = new_state(read_spec(paths.file).spec, 3, 7400)
    state.cluster_id, state.bootstrapped = CLUSTER_ID, True
    save(paths, state)
    put(paths, "n3", files_of("n3", missed=1))
    monkeypatch.setattr(recover, "SILENCE_SECONDS", 0)
    for name in ("start_cluster", "save_snapshot", "end_run", "observe_once"):
        monkeypatch.setattr(recover, name, Mock())
    recover.end_run.return_value.leftovers.found = []
    observe(supervisor_running=False)
    return paths


def put(paths, folder, files):
    shutil.rmtree(paths.nodes / folder, ignore_errors=True)
    (paths.nodes / folder).mkdir(mode=0o700, parents=True)
    for name, data in files.items():
        (paths.nodes / folder / name).write_bytes(data)


def observe(*running, **fields):
    nodes = {name: node(name, state="stopped", pid=None) for name in NAMES}
    nodes |= {each.name: each for each in running}
    recover.observe_once.return_value = view_of(*nodes.values(), **{"leader": None} | fields)


def answering(name, role="follower", applied=None):
    status = {"role": role, "voters": NAMES, "cluster_id": CLUSTER_ID}
    return node(name, state="behind", applied=applied, status=status)


def run(paths, confirm=None):
    """Recover the cluster. By default, a second question fails the test."""
    return recover.recover_cluster(paths, confirm or Mock(side_effect=[None]), print)


def interrupt_before(paths, step):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(recover, step, Mock(side_effect=KeyboardInterrupt))
        with pytest.raises(KeyboardInterrupt):
            run(paths)


def refusal(paths, kind):
    with pytest.raises(kind, match="nothing was done") as caught:
        run(paths, pytest.fail)
    recover.end_run.assert_not_called()
    return caught.value


def test_a_recovery_asks_once_keeps_the_old_files_and_reports_what_may_be_missing(paths):
    confirm = Mock(side_effect=[None])

    kept, findings, _ = run(paths, confirm)

    confirm.assert_called_once()
    assert recover.end_run.call_args.kwargs == {"wipe": False, "is_memory_needed": False}
    assert (findings["writes_may_be_missing"], findings["index"]) == (True, last_index(1))
    assert [each["last_index"] for each in findings["folders"]] == [None, None, last_index(1)]
    assert {file.name: file.read_bytes() for file in kept.glob("n3/*")} == files_of("n3", 1)
    assert {folder.stat().st_mode & 0o777 for folder in (kept, kept / "n1")} == {0o700}
    state = load(paths)
    assert state.bootstrapped
    assert state.cluster_id != CLUSTER_ID
    assert {cluster_id_in(paths.data(name) / "identity") for name in NAMES} == {state.cluster_id}


@pytest.mark.parametrize(("cache_bytes", "warns"), [(100, True), (1 << 20, False)])
def test_data_above_the_cache_is_reported_before_the_question(
    paths, monkeypatch, capsys, cache_bytes, warns
):
    spec = replace(read_spec(paths.file).spec, cache_bytes=cache_bytes)
    monkeypatch.setattr(recover, "read_spec", lambda _file: SimpleNamespace(spec=spec))

    with pytest.raises(KeyboardInterrupt):
        run(paths, Mock(side_effect=KeyboardInterrupt))

    assert ("but cache.max_bytes allows" in capsys.readouterr().out) == warns


def test_keys_age_during_a_recovery_and_warnings_are_shown(paths, monkeypatch, capsys):
    monkeypatch.setattr(recover, "bootstrap_nodes", Mock())
    monkeypatch.setattr(recover, "load_seed", Mock(return_value=(Mock(warnings=["late"]), None)))

    run(paths)

    assert recover.load_seed.call_args.kwargs == {"keep_ttl": False}
    assert "warning: late" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("running", "fields", "commands"),
    [
        ([], {"supervisor_running": False}, ["up", "replace n1"]),
        ([answering("n3")], {}, ["start n2", "replace n1"]),
        ([answering("n2", "joining")], {}, ["restart n2,n3", "replace n1"]),
        ([answering("n1")], {}, ["start n2,n3"]),
        ([node("n1", state="paused")], {}, ["start n2,n3", "resume n1"]),
        ([node("n1", state="silent")], {}, ["start n2,n3", "logs n1", "kill n1"]),
        ([answering("n3"), node("n2", state="paused")], {}, ["resume n2"]),
        ([answering("n2", "leader"), answering("n3")], {"leader": "n2"}, ["start n1"]),
    ],
)
def test_a_cluster_that_other_commands_repair_is_not_rebuilt(paths, running, fields, commands):
    put(paths, "n2", files_of("n2"))
    observe(*running, **fields)

    lines = refusal(paths, UsageError).hint.splitlines()

    assert [line.split("bin/cluster ")[1].split("   ")[0] for line in lines] == commands


def test_a_silent_node_is_awaited_until_it_answers(paths, monkeypatch):
    monkeypatch.setattr(recover, "polling", lambda *_: range(10))
    stopped = recover.observe_once()
    observe(node("n1", state="silent"))
    recover.observe_once.side_effect = [recover.observe_once(), *[stopped] * 3]

    assert run(paths).findings["index"] == last_index(1)


@pytest.mark.parametrize("damage", [with_damaged_log, with_damaged_snapshots])
def test_a_second_folder_that_cannot_help_to_elect_a_leader_does_not_prevent_it(paths, damage):
    put(paths, "n2", damage(files_of("n2")))

    assert run(paths).findings["writes_may_be_missing"] == (damage is with_damaged_log)


def test_without_any_data_a_backup_is_advised(paths):
    put(paths, "n3", {})

    assert "snapshot restore FILE --wipe --nodes 3" in refusal(paths, CheckFailed).hint


def test_a_cluster_in_memory_is_not_rebuilt(paths):
    paths.file.write_text("storage: {durability: memory}\n")
    state = load(paths)
    state.durability = "memory"
    save(paths, state)

    assert refusal(paths, UsageError).hint == "bin/cluster up"
    observe(node("n1", state="paused", is_volatile=True))
    assert refusal(paths, UsageError).hint.startswith("bin/cluster resume n1")


@pytest.mark.parametrize("missed", [0, 1])
def test_a_node_saves_its_memory_first_if_that_has_even_one_more_entry(paths, missed):
    observe(answering("n3", applied=last_index(1) + 1 - missed))
    recover.save_snapshot.side_effect = lambda *_, node, **__: put(paths, node, files_of(node))

    assert run(paths).findings["index"] == last_index(missed)


def test_a_node_that_cannot_save_its_newer_data_is_not_stopped(paths):
    observe(answering("n2", applied=last_index()), answering("n3", "joining"))
    put(paths, "n3", {})
    recover.save_snapshot.side_effect = CheckFailed("the disk is full")

    assert "n2 has newer data in its memory" in refusal(paths, CheckFailed).message
    assert paths.data("n2").stat().st_mode & 0o777 == 0o700


def test_recovery_moves_no_folder_while_a_node_still_runs(paths):
    recover.end_run.return_value.leftovers.found = ["n3 still runs"]

    with pytest.raises(BadConfiguration, match="n3 still runs"):
        run(paths)

    assert list(paths.nodes.iterdir()) == [paths.data("n3")]


@pytest.mark.parametrize(
    ("folder", "message", "is_used"),
    [
        ("n1.removed-1", "", True),
        ("all.damaged-1/n1", "", True),
        ("n1.damaged-1", "", False),
        ("n1", DIVERGED_DATA, False),
    ],
)
def test_the_snapshot_of_a_node_that_may_have_diverged_is_not_used(paths, folder, message, is_used):
    put(paths, folder, files_of("n1"))
    paths.log("n1").write_text(f"2026-01-01 00:00:00,000 ERROR {message}: the digests differ\n")

    findings = run(paths).findings

    snapshots = {each["node"]: each["snapshot_index"] for each in findings["folders"]}
    assert snapshots.keys() == {*NAMES, folder}
    assert [each["damaged"] for each in findings["folders"]].count(False) == 1 + is_used
    assert (bool(snapshots[folder]), findings["index"]) == (is_used, last_index())


@pytest.mark.parametrize(
    ("agreed", "found", "asks_again"),
    [
        ((2, 5, True), (2, 5, True), False),
        ((2, 5, False), (2, 5, False), False),
        ((2, 5, False), (2, 6, True), False),
        ((2, 5, True), (2, 6, False), True),
        ((2, 5, False), (2, 4, False), True),
        ((2, 5, False), (1, 9, False), True),
    ],
)
def test_the_user_is_asked_again_if_less_data_is_left_or_certain(agreed, found, asks_again):
    def salvage(term, index, is_complete):
        log = SimpleNamespace(end=Position(term, index))
        return SimpleNamespace(log=log, is_complete=is_complete)

    assert recover._is_worse(salvage(*found), salvage(*agreed)) == asks_again


@pytest.mark.parametrize("step", ["bootstrap_nodes", "keep_old_folders", "start_cluster"])
def test_an_interrupted_recovery_continues_without_a_question(paths, step):
    interrupt_before(paths, step)

    kept, findings, _ = run(paths, pytest.fail)

    assert (findings["index"], cluster_id_in(kept / "n3/identity")) == (last_index(1), CLUSTER_ID)


def test_a_failed_start_ends_the_recovery(paths):
    recover.start_cluster.side_effect = BadConfiguration("a port is in use")

    with pytest.raises(BadConfiguration) as caught:
        run(paths)

    assert caught.value.message.startswith("the cluster was rebuilt, but `up` has failed")
    assert not paths.recovered_snapshots()


@pytest.mark.parametrize("count", [1, 2])
def test_only_a_majority_of_old_folders_undoes_a_cluster_that_may_have_started(paths, count):
    run(paths)
    new_id = load(paths).cluster_id
    for name in NAMES[:count]:
        put(paths, name, files_of(name))

    undo_outdated_recovery(paths, print)

    assert load(paths).cluster_id == (CLUSTER_ID if count == 2 else new_id)
    assert new_id in map(cluster_id_in, paths.nodes.rglob("identity"))
    assert not list(paths.nodes.rglob("unused.snapshot"))


@pytest.mark.parametrize("spare", [-1, 0])
@pytest.mark.parametrize("is_continued", [False, True])
def test_only_the_remaining_steps_and_the_voters_need_space(
    paths, monkeypatch, is_continued, spare
):
    state, spec, size = load(paths), read_spec(paths.file).spec, 100_000
    state.nodes[0].voter = False
    needed = size + 2 * (size + 2 * spec.segment_bytes)
    if is_continued:
        paths.recovery_snapshot.with_name("n3").mkdir(parents=True)
        paths.recovery_snapshot.touch()
        needed -= size + sum(map(len, files_of("n3", 1).values()))
    monkeypatch.setattr(OsFiles, "free_bytes", lambda *_: needed + spare)

    assert bool(missing_space(paths, state, spec, size)) == (spare < 0)


def test_a_folder_that_is_lost_during_the_question_causes_another_question(paths):
    put(paths, "n1.removed-1", files_of("n1"))
    confirm = Mock(side_effect=lambda _: put(paths, "n1.removed-1", {}))

    run(paths, confirm)

    assert confirm.call_count == 2


def test_the_newest_snapshot_is_used_even_beside_a_damaged_log(paths):
    put(paths, "n3", with_damaged_log(files_of("n3")))

    findings = run(paths).findings

    assert findings["index"] >= findings["folders"][2]["snapshot_index"] > 0


@pytest.mark.parametrize("step", ["bootstrap_nodes", "start_cluster"])
def test_an_undo_waits_for_the_end_of_the_cluster_and_keeps_displaced_files(
    paths, monkeypatch, step
):
    interrupt_before(paths, step)
    for name in ("n2", "n3"):
        put(paths, name, files_of(name))
    with monkeypatch.context() as patch:
        patch.setattr(recovery_folder, "run_in", Mock())
        undo_outdated_recovery(paths, pytest.fail)

    undo_outdated_recovery(paths, print)

    displaced = paths.nodes.glob("all.damaged-*/n3/*")
    assert {file.name: file.read_bytes() for file in displaced} == files_of("n3", 1)
    assert load(paths).cluster_id == CLUSTER_ID


def test_a_recovery_without_its_snapshot_is_undone(paths):
    interrupt_before(paths, "save_backup")

    undo_outdated_recovery(paths, print)

    assert list(paths.nodes.iterdir()) == [paths.data("n3")]


def test_a_finished_recovery_without_its_plan_is_not_undone(paths):
    (run(paths).kept / "plan.json").unlink()

    undo_outdated_recovery(paths, pytest.fail)


def test_a_rebuilt_state_takes_the_name_of_the_cluster_but_another_name_is_refused(paths):
    state = load(paths)
    save(paths, replace(state, cluster="other"))
    with pytest.raises(BadConfiguration, match="other"):
        run(paths)

    save(paths, replace(state, cluster=""))
    run(paths)
    assert load(paths).cluster == state.cluster


def test_an_undo_keeps_the_folder_of_a_node_that_was_also_copied_back(paths):
    interrupt_before(paths, "bootstrap_nodes")
    shutil.copytree(paths.recovery_snapshot.with_name("n3"), paths.data("n3"))
    paths.recovery_snapshot.with_name("n3").joinpath("notes").touch()

    undo_outdated_recovery(paths, print)

    assert {file.name for file in paths.data("n3").iterdir()} == {*files_of("n3", 1), "notes"}
    assert list(paths.nodes.glob("all.damaged-*/n3/identity"))


def test_an_undo_deletes_no_file_of_the_user(paths):
    put(paths, "n3/notes", {"plan.txt": b"text"})
    interrupt_before(paths, "bootstrap_nodes")
    put(paths, "n2", files_of("n2"))

    undo_outdated_recovery(paths, print)

    assert list(paths.nodes.rglob("plan.txt"))


def test_the_latest_of_several_unfinished_recoveries_is_reported(paths):
    kept = run(paths).kept
    shutil.copytree(kept, paths.nodes / "all.damaged-19700101T000000-ffff")

    assert run(paths, pytest.fail).kept == kept
