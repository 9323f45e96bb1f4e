"""Damages the log or the snapshot in the directory of a node that does not run.

The damage always hits data that the node reads at its next start, never unwritten space.
"""

import os
import random
from pathlib import Path
from typing import NamedTuple

from raftcache.storage.snapshot_file import snapshot_position
from raftcache.storage.wal_format import (
    HEADER_BYTES,
    SECTOR_BYTES,
    decode_segment_header,
    segment_number,
)
from raftcache.storage.wal_reader import scan_segment

BLOCK_BYTES = 4_096
LAST_WRITE_CHANCE = 2 / 3
"""How often the last write of a log is hit. Such damage is easily taken for the end of the log."""


class _Place(NamedTuple):
    """A byte of stored data."""

    path: Path
    offset: int
    words: str


def damage_file(directory: Path, file: str, how: str, rng: random.Random) -> str:
    """Damage the ``log``, or the newest ``snapshot``; return what was done, in words.

    Raises:
        OSError, StorageError: the file is missing or damaged already.
    """
    path, offset, words = (_in_log if file == "log" else _in_snapshot)(directory, rng)
    if how == "delete":
        path.unlink()
        return f"deleted {path.name} ({words})"
    if how == "truncate":
        os.truncate(path, offset)
        return f"truncated {path.name} at byte {offset} ({words})"
    with path.open("r+b") as stream:
        handle = stream.fileno()
        if how == "flip":
            [byte] = os.pread(handle, 1, offset)
            os.pwrite(handle, bytes([byte ^ (1 << rng.randrange(8))]), offset)
            return f"flipped a bit at byte {offset} of {path.name} ({words})"
        start = offset - offset % BLOCK_BYTES
        count = os.pwrite(handle, bytes(min(BLOCK_BYTES, path.stat().st_size - start)), start)
        return f"zeroed {count} bytes at byte {start} of {path.name} ({words})"


def list_snapshots(directory: Path) -> list[Path]:
    """Return the snapshots of a node, the oldest first."""
    return sorted(path for path in directory.glob("*") if snapshot_position(path.name))


def _in_snapshot(directory: Path, rng: random.Random) -> _Place:
    snapshots = list_snapshots(directory)
    if not snapshots:
        raise FileNotFoundError("there is no snapshot")
    path = snapshots[-1]
    words = "its only snapshot" if len(snapshots) == 1 else "its newest snapshot"
    return _Place(path, rng.randrange(path.stat().st_size), words)


def _in_log(directory: Path, rng: random.Random) -> _Place:
    segments = sorted(path for path in directory.glob("*") if segment_number(path.name))
    hits_last_write = rng.random() < LAST_WRITE_CHANCE
    if not hits_last_write:
        rng.shuffle(segments)
    for path in reversed(segments):  # The newest segment may have no frame yet.
        data = path.read_bytes()
        header = decode_segment_header(data[:SECTOR_BYTES], str(path))
        if frames := scan_segment(str(path), data, header).frames:
            start, payload = frames[-1] if hits_last_write else rng.choice(frames)
            words = "the last write of its log" if hits_last_write else "a part of its log"
            return _Place(path, start + rng.randrange(HEADER_BYTES + len(payload)), words)
    raise FileNotFoundError("there is no log")
