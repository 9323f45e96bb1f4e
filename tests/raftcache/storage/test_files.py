"""The file calls: short reads and writes are completed, and every implementation does the same."""

import os
import sys
from collections.abc import Callable
from pathlib import Path
from random import Random

import pytest

from raftcache.storage.files import OS_FILES, Files
from raftcache.storage.memory import MemoryFiles
from tests.support.disks import ScriptedDisk

from .builders import append, batch, entry, make, reopen
from .snapshots import SLICES, slices_of, take


@pytest.fixture(params=[1, 3, 500])
def _short_calls(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Limit the bytes that one system call reads or writes."""
    most = request.param
    pread: Callable[[int, int, int], bytes] = os.pread
    pwrite = os.pwrite
    monkeypatch.setattr(os, "pread", lambda fd, count, at: pread(fd, min(count, most), at))
    monkeypatch.setattr(os, "pwrite", lambda fd, data, at: pwrite(fd, data[:most], at))


@pytest.mark.usefixtures("_short_calls")
def test_short_reads_and_writes_are_completed(tmp_path: Path) -> None:
    handle = OS_FILES.create(str(tmp_path / "file"))
    data = bytes(range(256)) * 5

    OS_FILES.write(handle, data, 0)
    OS_FILES.write(handle, b"0123456789", 700)
    OS_FILES.write(handle, b"", 5)

    data = data[:700] + b"0123456789" + data[710:]
    assert (tmp_path / "file").read_bytes() == data
    for count, offset in ((len(data), 0), (900, 100), (10**6, 700), (0, 3), (5, len(data))):
        assert OS_FILES.read(handle, count, offset) == data[offset : offset + count]
    OS_FILES.close(handle)


@pytest.mark.usefixtures("_short_calls")
def test_log_and_snapshots_survive_short_reads_and_writes(tmp_path: Path) -> None:
    directory = str(tmp_path)
    make(directory, segment_bytes=4096)
    wal, _ = reopen(directory, segment_bytes=4096)
    written = [entry(index, data=bytes([index]) * 700) for index in range(1, 9)]
    for one in written:
        append(wal, batch(one, term=1))
    wal.close(clean=True)

    wal, recovered = reopen(directory, segment_bytes=4096)
    wal.close(clean=True)

    assert recovered.entries == written
    assert slices_of(OS_FILES, take(OS_FILES, 8, directory=directory).path) == SLICES


def test_memory_and_simulated_files_behave_like_real_files(tmp_path: Path) -> None:
    for seed in range(20):
        folder = str(tmp_path / str(seed))
        systems: list[Files] = [OS_FILES, MemoryFiles(), ScriptedDisk()]
        outcomes = [course(files, folder, Random(seed)) for files in systems]
        assert outcomes[1] == outcomes[0], seed
        assert outcomes[2] == outcomes[0], seed


def course(files: Files, folder: str, random: Random) -> list[object]:
    """Run many file operations, and return their results."""
    files.make_directory(folder)
    handles: list[int] = []
    seen: list[object] = []
    for _ in range(200):
        do, handle = random.choice(CALLS), random.choice([None, *handles])
        old, new = (f"{folder}/{name}" for name in random.sample("abc", k=2))
        try:
            if do == "create" and new.rpartition("/")[2] not in files.names(folder):
                handles.append(files.create(new))
            elif do == "open":
                handles.append(files.open(old, write=True))
            elif do == "remove":
                files.remove(old)
            elif do == "rename":
                files.rename(old, new)
            elif handle is not None:
                seen.append(use(files, do, handle, random))
        except FileNotFoundError:
            seen.append(f"{do}: not there")
        if do == "close" and handle is not None:
            handles.remove(handle)
        seen.append(files.names(folder))
    for handle in handles:
        files.close(handle)
    return seen


CALLS = (
    *["create", "open", "remove", "rename", "close"],
    *["write", "read"] * 4,
    "size",
    *(["allocate"] if sys.platform == "linux" else []),  # On macOS, it does nothing.
)


def use(files: Files, do: str, handle: int, random: Random) -> object:
    offset, count = random.randrange(50), random.randrange(1, 50)
    if do == "write":
        files.write(handle, random.randbytes(count), offset)
    elif do == "read":
        return files.read(handle, count, offset)
    elif do == "allocate":
        files.allocate(handle, count)
    elif do == "close":
        files.close(handle)
    return None if do == "close" else files.size(handle)
