"""A move to other addresses, for the folders of simulated nodes. No process is started."""

import errno
import os
import re
import shutil
from contextlib import contextmanager, suppress
from functools import partial
from itertools import count

import pytest

from orchestrator.admin.cluster import MembershipChange
from orchestrator.errors import BadConfiguration, UsageError
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.node_settings import write_settings
from orchestrator.hosting.folder.offline_export import data_of_node
from orchestrator.hosting.folder.paths import Paths
from orchestrator.hosting.folder.state import load, moved_state, new_state, save
from orchestrator.hosting.lifecycle import move, start
from orchestrator.hosting.lifecycle.new_cluster import bootstrap_nodes, wipe_data
from orchestrator.hosting.lifecycle.recover import recover_cluster
from orchestrator.hosting.lifecycle.snapshots import restore_snapshot, save_snapshot
from orchestrator.hosting.lifecycle.stop import stop_cluster
from orchestrator.progress import ProgressNotes
from orchestrator.verification.simulation.world.host import CLUSTER_ID
from raftcache.common.formats.incidents import DIVERGED_DATA, present_stamp
from raftcache.storage.clock_file import ClockFile, ClockRecord
from raftcache.storage.files import OS_FILES, OsFiles
from raftcache.storage.identity import read_identity
from tests.support.damaged_folders import (
    files_of,
    last_index,
    with_damaged_log,
    with_damaged_snapshots,
)
from tests.support.shell import SMALL_LOG, Shell

NAMES = ["n1", "n2", "n3"]
SPEC = Spec(segment_bytes=4096)
OLD_PORT, NEW_PORT = 25_000, 25_500
CHANGING_CALLS = ("mkdir", "rename", "replace", "pwrite", "fsync", "fdatasync", "unlink", "rmdir")


@pytest.fixture
def paths(tmp_path, monkeypatch):
    """A stopped cluster whose state folder may have other uses. n1 lacks the last writes."""
    for name in ("fsync", "fdatasync"):
        monkeypatch.setattr(os, name, lambda _: None, raising=False)
    paths = Paths(tmp_path / "state", tmp_path / "cluster.yaml")
    paths.file.write_text("base_port: auto\n")
    create(paths)
    return paths


def create(paths):
    shutil.rmtree(paths.state, ignore_errors=True)
    paths.make()
    state = new_state(SPEC, 3, OLD_PORT)
    state.cluster_id, state.bootstrapped, state.file = CLUSTER_ID, True, "../cluster.yaml"
    state.base_port_auto = True
    save(paths, state)
    write_settings(paths, state, SPEC)
    for name in NAMES:
        put(paths, name, files_of(name, missed=3 if name == "n1" else 0))


def put(paths, name, files):
    paths.data(name).mkdir(exist_ok=True)
    for file, data in files.items():
        (paths.data(name) / file).write_bytes(data)


def run(paths, port=NEW_PORT):
    old = load(paths)
    move.move_cluster(paths, old, moved_state(old, old.host, port), SPEC, print)


def contents(paths):
    files = (paths.cluster_json, *paths.nodes.rglob("*"))
    return {file: file.is_file() and file.read_bytes() for file in files}


def data_of(paths, name):
    data = data_of_node(str(paths.data(name)), load(paths).cluster_id, name, ProgressNotes(print))
    return data.machine.last_applied, data.machine.keyspace.digest()


def clock_file(paths, name):
    folder = str(paths.data(name))
    return ClockFile(OS_FILES, folder, read_identity(OS_FILES, folder))


def assert_moved(paths, port=NEW_PORT):
    assert not move.is_move_interrupted(paths)
    assert (load(paths).base_port, load(paths).voters()) == (port, NAMES)
    assert [data_of(paths, name)[0] for name in NAMES] == [last_index()] * 3
    assert not list(paths.run.glob("*.json"))


@contextmanager
def failing_from(step, error, calls=CHANGING_CALLS):
    """Fail all calls from this step on, also those that clean up; yield the failed calls."""
    steps, failed = count(), []

    def failing(call):
        def changed(*arguments, **options):
            if next(steps) < step:
                return call(*arguments, **options)
            failed.append(call)
            raise error()

        return changed

    with pytest.MonkeyPatch.context() as patch, suppress(KeyboardInterrupt):
        for name in calls:
            patch.setattr(os, name, failing(getattr(os, name)))
        yield failed


def interrupt_exchange(paths, renames=3):
    original, steps = move._move_folder, count(1)

    def interrupted(*arguments):
        original(*arguments)
        if next(steps) == renames:
            raise KeyboardInterrupt

    with pytest.MonkeyPatch.context() as patch, suppress(KeyboardInterrupt):
        patch.setattr(move, "_move_folder", interrupted)
        run(paths)
    assert move.is_move_interrupted(paths)


def test_nodes_keep_their_names_and_numbers():
    old = new_state(SPEC, 4, OLD_PORT)
    del old.nodes[1]
    old.nodes[1].name = "extra"

    new = moved_state(old, "127.0.0.2", NEW_PORT)

    assert {node.name: node.client for node in new.nodes} == {
        name: f"tcp://127.0.0.2:{NEW_PORT + number}"
        for name, number in (("n1", 1), ("extra", 2), ("n4", 4))
    }
    assert old.nodes[0].client == f"tcp://127.0.0.1:{OLD_PORT + 1}"


def test_all_nodes_get_the_newest_data_and_its_clock_and_old_folders_stay_until_the_end(paths):
    expected = data_of(paths, "n3")
    for name, stopped_ms in zip(NAMES, (90_000, 60_000, 0), strict=True):
        clock_file(paths, name).write(ClockRecord("boot", 0, 0, stopped_ms))

    run(paths)
    run(paths, OLD_PORT)

    assert_moved(paths, OLD_PORT)
    assert {data_of(paths, name) for name in NAMES} == {expected}
    assert {clock_file(paths, name).read().stopped_ms for name in NAMES} == {60_000}
    assert len(list(paths.nodes.glob("all.moved-*/nodes/n?/identity"))) == 6
    move.end_move(paths)
    assert sorted(path.name for path in paths.nodes.iterdir()) == NAMES


def test_a_cluster_that_never_ran_is_moved(paths):
    shutil.rmtree(paths.nodes)
    state = load(paths)
    state.bootstrapped = False
    bootstrap_nodes(paths, state, SPEC)

    run(paths)

    assert (load(paths).base_port, data_of(paths, "n1")[0]) == (NEW_PORT, 0)


def test_obstacles(paths, tmp_path):
    state = load(paths)
    assert move.move_obstacle(paths, state) == ""
    state.nodes[0].peer = "tcp://127.0.0.1:25999"
    assert "port of its own" in move.move_obstacle(paths, state)
    assert move.move_obstacle(paths, state, is_copy=True) == ""
    paths.log("n3").write_text(f"{present_stamp()} ERROR {DIVERGED_DATA}: digest\n")
    assert move.move_obstacle(paths, state) == "the folder of n3 is missing or damaged"
    disk = paths.data("n2").rename(tmp_path / "disk")
    assert move.move_obstacle(paths, state) == "the folder of n2 is missing or damaged"
    paths.data("n2").symlink_to(disk)
    assert "a link or a volume" in move.move_obstacle(paths, state)
    state.change = MembershipChange(words="add")
    assert "change of members" in move.move_obstacle(paths, state)


@pytest.mark.parametrize("damage", [with_damaged_log, with_damaged_snapshots])
@pytest.mark.parametrize("run_id", ["killed", ""], ids=["without down", "after down"])
def test_one_damaged_folder_is_refused_except_in_a_copy(paths, tmp_path, damage, run_id):
    put(paths, "n2", damage(files_of("n2")))
    state = load(paths)
    state.run_id, state.folder = run_id, str(paths.state)
    save(paths, state)
    before = contents(paths)

    with pytest.raises(move.DamagedFolder, match="n2 is damaged"):
        run(paths)

    assert contents(paths) == before
    copy = Paths(shutil.copytree(paths.state, tmp_path / "copy"), paths.file)
    run(copy)
    assert_moved(copy)


@pytest.mark.parametrize("original", ["wiped", "replaced", "kept"])
def test_a_damaged_copy_needs_its_original_and_a_sound_majority(paths, tmp_path, original):
    for name in ("n2", "n3") if original == "kept" else ("n2",):
        put(paths, name, with_damaged_log(files_of(name)))
    state = load(paths)
    state.run_id, state.folder = "killed", str(paths.state)
    save(paths, state)
    copy = Paths(shutil.copytree(paths.state, tmp_path / "copy"), paths.file)
    if original == "wiped":
        paths.cluster_json.unlink()
    elif original == "replaced":
        save(paths, new_state(SPEC, 3, OLD_PORT))

    with pytest.raises(move.DamagedFolder, match="is damaged"):
        run(copy)


@pytest.fixture
def up(paths, monkeypatch):
    """Runs `up` after an edit of the ports, with nodes that fail to start."""

    def fail(*_):
        raise BadConfiguration("no node starts")

    monkeypatch.setattr(start, "launch_nodes", fail)
    shell = Shell(paths.file.parent, "")
    paths.file.write_text(f"{SMALL_LOG}base_port: {shell.reserve_ports()}\n")
    return partial(shell, "--file", str(paths.file), "--state", str(paths.state), "up")


@pytest.mark.feature("sizes")
def test_up_keeps_the_old_folders_until_the_moved_cluster_has_started(paths, up):
    assert "no node starts" in up()[2]

    assert len(list(paths.nodes.glob("all.moved-*/nodes/n?/identity"))) == 3


def test_a_dry_run_does_not_refuse_what_a_repair_cures(paths, up):
    interrupt_exchange(paths)
    before = contents(paths)

    code, out, err = up("--dry-run")

    assert (code, contents(paths)) == (0, before), err
    assert "the rest of this plan may change" in out
    assert "the data is moved" in up()[2]


@pytest.mark.parametrize(("names", "advice"), [(["n2"], "down"), (["n2", "n3"], "recover")])
@pytest.mark.parametrize("is_missing", [False, True])
def test_only_a_lost_majority_needs_a_recovery_before_a_move(paths, up, names, advice, is_missing):
    for name in names:
        put(paths, name, with_damaged_log(files_of(name)))
        if is_missing:
            shutil.rmtree(paths.data(name))

    code, _, err = up()

    assert (code, re.findall(r" (down|recover) ", err)) == (78, [advice]), err


@pytest.mark.parametrize("was_interrupted", [False, True])
def test_a_copy_may_lack_the_folders_of_a_minority(paths, was_interrupted):
    shutil.rmtree(paths.data("n1"))
    if was_interrupted:
        interrupt_exchange(paths)
        move.repair_move(paths, print)
    assert move.move_obstacle(paths, load(paths), is_copy=True) == ""

    run(paths)

    assert_moved(paths)


def test_a_copy_must_not_lack_the_folders_of_a_majority(paths):
    for name in ("n2", "n3"):
        shutil.rmtree(paths.data(name))
    before = contents(paths)

    assert "n2 is missing" in move.move_obstacle(paths, load(paths), is_copy=True)
    with pytest.raises(move.DamagedFolder, match="n2, n3 is damaged"):
        run(paths)

    assert contents(paths) == before


def test_a_member_without_a_folder_here_is_not_dropped(paths):
    state = load(paths)
    del state.nodes[0]
    save(paths, state)

    with pytest.raises(move.DamagedFolder, match="members in the log differ"):
        run(paths)


def test_the_new_nodes_must_have_space_to_start(paths, monkeypatch):
    before = contents(paths)
    monkeypatch.setattr(OsFiles, "free_bytes", lambda *_: 4096)

    with pytest.raises(BadConfiguration, match="more free space"):
        run(paths)

    assert contents(paths) == before


@pytest.mark.slow
@pytest.mark.parametrize("is_full", [False, True], ids=["killed", "full disk"])
def test_a_failure_at_any_step_leaves_the_old_or_the_new_cluster(paths, monkeypatch, is_full):
    found = move._read_folders(paths, load(paths), ProgressNotes(print))
    monkeypatch.setattr(move, "salvage", lambda *_: found)
    monkeypatch.setattr(move, "require_disposable", lambda *_: None)
    full = (lambda: OSError(errno.ENOSPC, "No space left on device"), CHANGING_CALLS[:-2])
    before = contents(paths)
    for step in count():
        failure = failing_from(step, *(full if is_full else [KeyboardInterrupt]))
        with failure as failed, suppress(BadConfiguration):
            run(paths)
        if is_full and not (paths.moving / "cluster.json").exists():
            assert not move.is_move_interrupted(paths)

        move.repair_move(paths, print)

        if contents(paths) != before:
            assert_moved(paths)
            create(paths)
        if not failed:
            break
    assert step > 50


@pytest.mark.slow
def test_a_repair_can_be_interrupted_at_any_step(paths, monkeypatch):
    monkeypatch.setattr(move, "require_disposable", lambda *_: None)
    before = contents(paths)
    for step in count():
        interrupt_exchange(paths, renames=6)
        with failing_from(step, KeyboardInterrupt, ("rename", "unlink")) as failed:
            move.repair_move(paths, print)

        move.repair_move(paths, print)

        assert contents(paths) == before
        if not failed:
            break


@pytest.mark.parametrize("renames", [1, 2, 5])
def test_an_exchange_is_undone_without_cluster_json_and_settings(paths, renames):
    before = contents(paths)
    interrupt_exchange(paths, renames)
    for file in (paths.cluster_json, *paths.run.glob("*.json")):
        file.unlink()

    move.repair_move(paths, print)

    assert contents(paths) == before


@pytest.mark.slow
def test_other_commands_keep_the_data_of_an_interrupted_move(paths, tmp_path):
    interrupt_exchange(paths)
    assert save_snapshot(paths, tmp_path / "saved", offline=True).contents.index == last_index()
    interrupt_exchange(paths)
    stop_cluster(paths)
    with pytest.raises(BadConfiguration, match="a cluster here already"):
        restore_snapshot(paths, tmp_path / "saved")
    with pytest.raises(UsageError, match="no recovery is needed"):
        recover_cluster(paths, pytest.fail, print)

    run(paths)

    assert_moved(paths)


def test_a_wipe_deletes_the_folders_of_all_moves(paths):
    run(paths)
    interrupt_exchange(paths)

    wipe_data(paths, print)

    assert not paths.nodes.exists()
