"""Reads the logs of the nodes, and follows them across rotation."""

import os
import time
from collections.abc import Iterator
from pathlib import Path

from raftcache.common.log_tail import LogTail

from .paths import Paths

SUPERVISOR = "supervisord"
POLL_SECONDS = 0.1
_CHUNK = 65_536


def last_lines(path: Path, count: int) -> list[str]:
    """Return the last ``count`` lines of a file; empty if it can't be read."""
    if count <= 0:
        return []
    try:
        with path.open("rb") as file:
            position = file.seek(0, os.SEEK_END)
            data = b""
            while position > 0 and data.count(b"\n") <= count:
                step = min(_CHUNK, position)
                position -= step
                file.seek(position)
                data = file.read(step) + data
    except OSError:
        return []
    return data.decode("utf-8", "replace").splitlines()[-count:]


def follow(paths: Paths, names: list[str]) -> Iterator[tuple[str, str]]:
    """Yield (name, line) for every new line, without an end."""
    tails = [(name, LogTail(paths.log(name))) for name in names]
    while True:
        idle = True
        for name, tail in tails:
            for line in tail.new_lines():
                idle = False
                yield name, line
        if idle:
            time.sleep(POLL_SECONDS)
