"""Moving and deleting the folders of nodes, also if they are links or mount points."""

import errno
import fcntl
import os
from pathlib import Path

import pytest

from orchestrator.errors import BadConfiguration
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder import data_folders
from orchestrator.hosting.folder.data_folders import (
    data_files,
    delete_all,
    has_files,
    is_in_use,
    lacks_identity,
    move_data,
    move_file,
)
from orchestrator.hosting.folder.paths import Paths
from orchestrator.hosting.folder.state import new_state
from orchestrator.hosting.lifecycle.new_cluster import bootstrap_nodes, new_cluster_state
from orchestrator.hosting.lifecycle.stop import delete_data


@pytest.mark.parametrize("volume", ["nodes", "nodes/n1"])
def test_a_wipe_empties_a_volume_and_leaves_it_in_its_place(tmp_path, monkeypatch, volume):
    def refusing(call):
        def refuse(path, *arguments, **options):
            if Path(path).name == Path(volume).name:
                raise OSError(errno.EBUSY, os.strerror(errno.EBUSY))
            return call(path, *arguments, **options)

        return refuse

    paths = Paths(tmp_path, None)
    for name in ("n1", "n2"):
        paths.data(name).mkdir(parents=True)
        (paths.data(name) / "identity").touch()
    monkeypatch.setattr(os, "rename", refusing(os.rename))
    monkeypatch.setattr(os, "rmdir", refusing(os.rmdir))

    delete_data(paths)
    delete_data(paths)

    assert set(paths.state.rglob("*")) == {paths.nodes, paths.state / volume}
    assert len(new_cluster_state(paths, Spec(base_port=None), 3).nodes) == 3


SEGMENT = "wal-00000001.seg"


def create(folder, *names):
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(name)
    return folder


def files_in(folder):
    return {str(path.relative_to(folder)) for path in folder.rglob("*") if path.is_file()}


@pytest.mark.parametrize("place", ["dedicated", "named", "linked"])
def test_a_wipe_deletes_other_content_only_in_the_dedicated_folder(tmp_path, place):
    paths = Paths(tmp_path / ("shared" if place == "named" else ".cluster"), None)
    paths.make()
    nodes, spec = paths.nodes, Spec(segment_bytes=4096)
    if place == "linked":
        nodes.symlink_to(nodes.rename(tmp_path / "disk"))
    state = new_state(spec, 2, 7400)
    state.nodes[0].name = "alpha"
    bootstrap_nodes(paths, state, spec)
    paths.data("n2").rename(nodes / "copy")
    others = {name for name in files_in(create(nodes, "photos/a")) if not name.startswith("alpha")}
    create(nodes, "n3/a", f"beta/{SEGMENT}", "n1.damaged-20260101T000000/a")

    delete_all(nodes)

    assert files_in(nodes) == (set() if place == "dedicated" else others)
    assert not has_files(nodes)


def test_a_wipe_deletes_only_the_files_of_a_node_behind_a_link(paths, tmp_path):
    disk = create(tmp_path / "disk", "identity", SEGMENT, "notes", "backup/identity")
    paths.data("n1").symlink_to(disk)
    (create(paths.data("n2"), "identity") / "link").symlink_to(disk / "backup")
    paths.nodes.with_name("discarded").symlink_to(create(tmp_path / "other", "n1/identity"))

    delete_all(paths.nodes)

    assert files_in(disk) == {"notes", "backup/identity"}
    assert files_in(tmp_path / "other") == {"n1/identity"}
    assert list(paths.nodes.iterdir()) == [paths.data("n1")]


@pytest.mark.parametrize("is_linked", [False, True])
def test_an_interrupted_wipe_leaves_no_node_but_moves_no_link(
    paths, tmp_path, monkeypatch, is_linked
):
    def interrupt(_):
        raise KeyboardInterrupt

    create(paths.nodes, "n1/identity", "n2/identity")
    if is_linked:
        paths.data("n3").symlink_to(create(tmp_path / "disk", "identity"))
    with monkeypatch.context() as patch:
        patch.setattr(data_folders, "delete_folder", interrupt)
        with pytest.raises(KeyboardInterrupt):
            delete_all(paths.nodes)
    assert has_files(paths.nodes) == paths.data("n3").is_symlink() == is_linked

    delete_all(paths.nodes)

    assert not list(tmp_path.rglob("identity"))


def test_a_disk_that_is_not_mounted_does_not_count_as_empty(paths, tmp_path):
    paths.data("n1").symlink_to(tmp_path / "missing")

    with pytest.raises(BadConfiguration, match="is a link to"):
        has_files(paths.nodes)


@pytest.mark.parametrize("kind", ["folder", "link", "volume"])
def test_a_move_keeps_all_files_and_leaves_links_and_volumes_in_place(tmp_path, monkeypatch, kind):
    folder, kept = create(tmp_path / "n1", "claim", "identity", SEGMENT), tmp_path / "kept"
    folder.chmod(0o700)
    if kind == "link":
        folder.symlink_to(folder.rename(tmp_path / "disk"))
    elif kind == "volume":
        monkeypatch.setattr(data_folders, "_rename", lambda *_: False)
        data_folders.unfinished_copy(kept).mkdir(mode=0o700)

    move_data(folder, kept)

    assert [file.read_text() for file in data_files(kept)] == ["identity", "claim", SEGMENT]
    assert (folder.exists(), files_in(folder)) == (kind != "folder", set())
    assert kept.stat().st_mode & 0o777 == 0o700


@pytest.mark.parametrize("is_other_disk", [False, True])
def test_a_moved_file_never_replaces_a_file(tmp_path, monkeypatch, is_other_disk):
    if is_other_disk:
        monkeypatch.setattr(data_folders, "_rename", lambda *_: False)

    for name in ("first/identity", "second/identity"):
        move_file(create(tmp_path, name) / name, tmp_path / "n1")

    assert files_in(tmp_path) == {"n1/identity", "second/identity"}
    assert (tmp_path / "n1/identity").read_text() == "first/identity"
    assert (tmp_path / "n1").stat().st_mode & 0o777 == 0o700


def test_an_identity_that_cannot_be_examined_does_not_count_as_missing(tmp_path):
    create(tmp_path, "n1/identity", "n2/lock", "n3")

    assert [lacks_identity(tmp_path / name) for name in ("n1", "n2", "n3")] == [False, True, False]


def test_a_folder_is_in_use_only_while_it_is_locked(tmp_path):
    with (tmp_path / "lock").open("w") as lock:
        assert not is_in_use(tmp_path)
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert is_in_use(tmp_path)


def test_a_copy_in_a_subfolder_is_not_taken_for_the_data_of_a_node(tmp_path):
    assert data_files(create(tmp_path, "identity", "copy/identity")) == [tmp_path / "identity"]
