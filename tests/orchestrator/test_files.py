"""Files with the user's data are private, and complete or absent."""

import errno
import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from orchestrator.files import open_private, temporary_folder, write_private
from tests.support.paths import ROOT

SIGNALLED = """
import signal, sys
from pathlib import Path
from orchestrator.files import open_private, temporary_folder

target, number = Path(sys.argv[1]), int(sys.argv[2])
signal.signal(number, signal.Handlers[sys.argv[3]])
with temporary_folder(target.parent), open_private(target) as file:
    file.write(b"new")
    signal.raise_signal(number)
"""


@pytest.fixture
def target(tmp_path):
    path = tmp_path / ("n" * 255)
    path.write_bytes(b"old")
    path.chmod(0o666)
    return path


def contents(folder):
    return [path.read_bytes() for path in folder.iterdir()]


@pytest.fixture
def _default_sigterm():
    """Other tests of this process may have installed a handler, which would be left as it is."""
    previous = signal.signal(signal.SIGTERM, signal.SIG_DFL)
    yield
    signal.signal(signal.SIGTERM, previous)


@pytest.mark.usefixtures("_default_sigterm")
def test_others_can_read_a_file_neither_while_it_is_written_nor_afterwards(tmp_path, target):
    with open_private(target) as file:
        file.write(b"new")
        [folder] = set(tmp_path.iterdir()) - {target}
        assert (folder.stat().st_mode & 0o777, target.read_bytes()) == (0o700, b"old")

    assert (target.stat().st_mode & 0o777, contents(tmp_path)) == (0o600, [b"new"])
    assert signal.getsignal(signal.SIGTERM) is signal.SIG_DFL


@pytest.mark.parametrize("error", [OSError(errno.ENOSPC, "full"), KeyboardInterrupt()])
def test_the_old_file_stays_after_an_error(tmp_path, target, monkeypatch, error):
    def fail(_handle):
        raise error

    monkeypatch.setattr(os, "fsync", fail)

    with pytest.raises(type(error)):
        write_private(target, b"new")
    assert contents(tmp_path) == [b"old"]


def test_an_error_names_the_file_and_not_its_temporary_folder(target):
    with pytest.raises(OSError, match="full") as full, open_private(target):
        raise OSError(errno.ENOSPC, "full")
    with pytest.raises(NotADirectoryError) as no_folder:
        write_private(target / "file", b"")

    assert (full.value.filename, no_folder.value.filename) == (str(target), str(target / "file"))


@pytest.mark.processes
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
@pytest.mark.parametrize("handler", ["SIG_DFL", "SIG_IGN"])
def test_a_signal_has_its_usual_effect_and_leaves_nothing(tmp_path, target, number, handler):
    command = [sys.executable, "-c", SIGNALLED, target, str(number.value), handler]

    code = subprocess.run(command, cwd=ROOT, check=False).returncode

    expected = (-number, [b"old"]) if handler == "SIG_DFL" else (0, [b"new"])
    assert (code, contents(tmp_path)) == expected


def test_a_file_is_written_in_another_thread(tmp_path, target):
    with temporary_folder(), ThreadPoolExecutor() as pool:
        pool.submit(write_private, target, b"new").result()

    assert contents(tmp_path) == [b"new"]
