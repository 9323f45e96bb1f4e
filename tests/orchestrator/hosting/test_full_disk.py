"""Log files and state files on a full disk."""

import errno
import os
import shutil
from pathlib import Path
from typing import Any

import pytest
from supervisor import loggers

from orchestrator import files
from orchestrator.files import DiskFull, replace_file
from orchestrator.hosting.supervision.supervisord import LogFile
from tests.support.skips import needs_linux


class Disk:
    """Fails while it is full, for what replaces ``open`` and ``os`` functions."""

    def __init__(self) -> None:
        self.is_full = False

    def guard(self, call: Any) -> Any:
        """Wrap a function so that it fails while the disk is full."""

        def guarded(*arguments: Any, **named: Any) -> Any:
            if self.is_full:
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            return call(*arguments, **named)

        return guarded


def log_file(path: Path, *, bytes_max: int = 1_000) -> LogFile:
    made = LogFile(str(path), "ab", bytes_max, 1)
    made.setFormat("%(message)s\n")
    return made


def log(file: LogFile, text: str) -> None:
    file.emit(loggers.LogRecord(loggers.LevelsByName.INFO, text))


def test_log_resumes_when_the_disk_has_space_again(tmp_path: Path) -> None:
    disk, path = Disk(), tmp_path / "log"
    file = log_file(path)
    for number in range(2):
        log(file, f"before {number}")
        write, file.stream.write = file.stream.write, disk.guard(file.stream.write)
        disk.is_full = True
        log(file, "lost")
        disk.is_full = False
        file.stream.write = write
        log(file, f"after {number}")

    assert path.read_text() == "before 0\nafter 0\nbefore 1\nafter 1\n"
    file.close()


def test_log_resumes_after_a_failed_rotation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk, path = Disk(), tmp_path / "log"
    file = log_file(path, bytes_max=5)
    monkeypatch.setattr(loggers, "open", disk.guard(open), raising=False)
    for _ in range(2):
        disk.is_full = True
        log(file, "a line that fills it")
        assert file.stream.closed
        disk.is_full = False
        log(file, "one")
    assert path.read_text() == "one\n"
    file.close()


def test_a_log_that_could_not_be_made_is_made_later(tmp_path: Path) -> None:
    """Otherwise supervisord would not start the node."""
    path = tmp_path / "missing/logs/log"
    file = log_file(path)
    log(file, "lost")
    path.parent.parent.mkdir()
    log(file, "kept")

    assert path.read_text() == "kept\n"
    file.close()


@pytest.mark.parametrize(
    "remove",
    [
        Path.unlink,
        lambda path: shutil.rmtree(path.parent),
        lambda path: path.parent.rename(path.parent.with_name("trash")),
        lambda path: path.unlink() or path.touch(),
    ],
    ids=["file deleted", "folder deleted", "folder moved", "file replaced"],
)
def test_a_log_that_was_removed_begins_again(tmp_path: Path, remove: Any) -> None:
    path = tmp_path / "logs/log"
    file = log_file(path)
    log(file, "before")
    remove(path)
    log(file, "after")

    assert path.read_text() == "after\n"
    file.close()


@needs_linux  # macOS can't promise the space to overwrite a file
def test_a_file_is_replaced_on_a_full_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    disk, path = Disk(), tmp_path / "file.json"
    replace_file(path, b"the first")
    monkeypatch.setattr(files._NewFiles, "create", disk.guard(files._NewFiles.create))
    for content in (b"second", b"", b"the third"):
        disk.is_full = True
        replace_file(path, content)
        disk.is_full = False
        assert path.read_bytes() == content
    assert list(tmp_path.iterdir()) == [path]


def test_a_file_that_would_have_to_grow_on_a_full_disk_stays_as_it_is(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk, path = Disk(), tmp_path / "file.json"
    replace_file(path, b"the first")
    monkeypatch.setattr(files._NewFiles, "create", disk.guard(files._NewFiles.create))
    monkeypatch.setattr(files, "reserve_space", disk.guard(files.reserve_space))
    disk.is_full = True
    with pytest.raises(DiskFull, match="the disk is full"):
        replace_file(path, b"the second")
    disk.is_full = False
    assert path.read_bytes() == b"the first"
