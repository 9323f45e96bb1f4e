"""A server follows its working directory to a copy that has replaced it."""

import shutil
from pathlib import Path

import pytest

from raftcache.common.process.run_folder import PATH_FILE, PID_FILE, RunFolder


@pytest.fixture
def run(tmp_path, monkeypatch):
    run = tmp_path / "run"
    run.mkdir()
    (run / PID_FILE).write_text("7")
    (run / PATH_FILE).write_text(str(run))
    monkeypatch.chdir(run)
    return run


@pytest.mark.parametrize("differs", [None, PID_FILE, PATH_FILE])
def test_only_a_copy_from_the_same_run_is_followed(run, tmp_path, differs):
    folder = RunFolder()
    renamed = run.rename(tmp_path / "renamed")
    assert not folder.follow()
    shutil.copytree(renamed, run)
    if differs:
        (run / differs).write_text("8")

    assert (folder.follow(), Path.cwd()) == ((False, renamed) if differs else (True, run))
    assert not folder.follow()


def test_a_deleted_folder_without_a_recorded_path_is_followed_through_a_link(run, tmp_path):
    (run / PATH_FILE).unlink()
    folder = RunFolder()
    folder.follow()
    copy = shutil.copytree(run, tmp_path / "copy")

    shutil.rmtree(run)
    assert (folder.follow(), folder.is_cluster_deleted) == (False, True)
    run.symlink_to(copy)

    assert (folder.follow(), folder.is_cluster_deleted, Path.cwd()) == (True, False, copy)
