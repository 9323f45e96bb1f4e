"""bin/bootstrap.py on hosts that lack locks, permissions, venv or pip."""

import errno
import importlib.util
import os
import subprocess
import sys
from pathlib import Path
from types import ModuleType
from typing import BinaryIO

import pytest
from packaging.requirements import Requirement

from raftcache.common.system.lua_package import NEWEST_PYTHON
from tests.support.paths import ROOT


@pytest.fixture
def bootstrap(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ModuleType:
    """The bootstrap as a module, with its environment elsewhere."""
    found = importlib.util.spec_from_file_location(
        "bootstrap_under_test", ROOT / "bin/bootstrap.py"
    )
    module = importlib.util.module_from_spec(found)
    found.loader.exec_module(module)
    venv = tmp_path / ".venv"
    for name, path in {
        "VENV": venv,
        "MARKER": venv / "marker",
        "PYTHON": venv / "bin" / "python",
        "LOG": venv / "log",
        "SUCCESSOR": venv / "successor",
    }.items():
        monkeypatch.setattr(module, name, path)
    return module


def test_the_lock_works_where_only_writable_files_are_locked(
    bootstrap: ModuleType, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As on NFS."""

    def lock_as_nfs(file: BinaryIO, _operation: int) -> None:
        if not file.writable():
            raise OSError(errno.EBADF, "Bad file descriptor")

    monkeypatch.setattr(bootstrap.fcntl, "flock", lock_as_nfs)
    path = tmp_path / "file"
    path.write_text("as it was")

    with bootstrap.open_for_lock(path) as file:
        bootstrap.lock_or_wait(file)

    assert path.read_text() == "as it was"


def test_a_file_system_without_locks_does_not_stop_the_first_run(
    bootstrap: ModuleType,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    def refuse(_file: BinaryIO, _operation: int) -> None:
        raise OSError(errno.ENOLCK, "No locks available")

    monkeypatch.setattr(bootstrap.fcntl, "flock", refuse)
    (tmp_path / "file").touch()

    with bootstrap.open_for_lock(tmp_path / "file") as file:
        bootstrap.lock_or_wait(file)

    assert "without a lock (No locks available)" in capsys.readouterr().err


def test_a_python_that_only_its_owner_may_start_is_named(
    bootstrap: ModuleType, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:

    def refuse(*_arguments: object) -> None:
        raise PermissionError(errno.EACCES, "Permission denied")

    bootstrap.PYTHON.parent.mkdir(parents=True)
    bootstrap.PYTHON.symlink_to("/nowhere/python3.12")
    monkeypatch.setattr(bootstrap, "prepare", refuse)
    monkeypatch.setattr(sys, "argv", ["bootstrap.py", "run", "bin/cluster"])

    with pytest.raises(SystemExit) as ended:
        bootstrap.main()

    assert ended.value.code == 75
    err = capsys.readouterr().err
    assert "you may not start /nowhere/python3.12" in err
    assert "RAFTCACHE_PYTHON=/usr/bin/python3 bin/cluster" in err


def test_a_command_that_starts_meanwhile_finds_the_project(bootstrap: ModuleType) -> None:
    site_packages = bootstrap.VENV / "lib" / "python3.11" / "site-packages"
    site_packages.mkdir(parents=True)
    path = site_packages / "raftcache-project.pth"
    path.write_text("as it was")

    with path.open() as read_by_python:
        bootstrap.add_project(bootstrap.VENV)

        assert read_by_python.read() == "as it was"
    folders = [(site_packages / line).resolve() for line in path.read_text().splitlines()]
    assert folders == [ROOT, ROOT / "bin" / "alias"]


@pytest.mark.parametrize("renames", range(6))
def test_a_switch_that_was_cut_off_is_finished(bootstrap, monkeypatch, renames):
    files = ["bin/python", "lib/tiny.py", "pyvenv.cfg", ".raftcache-run"]
    for folder, text in ((bootstrap.VENV, "old"), (bootstrap.SUCCESSOR, "new")):
        for name in files:
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text(text)
    allowed, real_rename = iter(range(renames)), os.rename

    def rename(source, target):
        if next(allowed, None) is None:
            raise SystemExit
        real_rename(source, target)

    with monkeypatch.context() as patch:
        patch.setattr(os, "rename", rename)
        patch.setattr(os, "replace", rename)
        with pytest.raises(SystemExit):
            bootstrap.switch_or_discard()
    assert not bootstrap.stamp("run").exists()

    bootstrap.switch_or_discard()

    assert {(bootstrap.VENV / name).read_text() for name in files} == {"new"}
    assert not bootstrap.SUCCESSOR.exists()


def failing(words: str) -> object:
    def call(arguments: list[str], **_: object) -> "subprocess.CompletedProcess[str]":
        return subprocess.CompletedProcess(arguments, 1, stdout=words)

    return call


def test_missing_venv_module_is_reported(
    bootstrap: ModuleType, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(bootstrap, "call", failing("x\npython3: No module named venv\n"))
    monkeypatch.setattr(bootstrap.shutil, "which", lambda name: name == "apt-get")

    with pytest.raises(SystemExit) as ended:
        bootstrap.make_successor("bin/cluster", is_update=False)

    assert ended.value.code == 69
    err = capsys.readouterr().err
    assert "cannot make environments: python3: No module named venv" in err
    assert "What helps:  sudo apt-get install python3-venv python3-pip" in err


@pytest.mark.parametrize("words", ["No module named pip", "pip 20.0.1 from somewhere"])
def test_missing_pip_and_ensurepip_are_reported(
    words: str,
    bootstrap: ModuleType,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setattr(bootstrap, "call", failing(words))

    with pytest.raises(SystemExit) as ended:
        bootstrap.pip("bin/cluster", bootstrap.PYTHON)

    assert ended.value.code == 69
    assert "has neither pip nor ensurepip" in capsys.readouterr().err


@pytest.mark.parametrize(
    "output",
    [
        "WARNING: NewConnectionError\nERROR: No matching distribution found for lupa",
        "Collecting lupa\nERROR: No matching distribution found for pyzmq",
        "ERROR: No space left on device: 'site-packages/lupa'",
    ],
)
def test_other_failures_of_pip_are_not_taken_for_a_missing_wheel(bootstrap, output):
    assert not bootstrap.lacks_wheel("lupa", output)


@pytest.mark.parametrize(
    ("python", "machine", "left_out"),
    [
        (NEWEST_PYTHON, "x86_64", set()),
        ("3.11", "aarch64", set()),
        ("3.11", "ppc64le", {"zlib-ng"}),
        ("3.15", "arm64", set()),
        ("3.16", "x86_64", {"lupa", "zlib-ng"}),
    ],
)
def test_the_extra_leaves_out_optional_packages_without_wheels(
    bootstrap, python, machine, left_out
):
    host = {"python_version": python, "platform_machine": machine}
    marked = [one for one in map(Requirement, bootstrap.wanted("run")) if one.marker]

    assert {one.name for one in marked if not one.marker.evaluate(host)} == left_out
