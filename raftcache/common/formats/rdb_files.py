"""Recognises the RDB files of Redis and Valkey, which only these servers can read."""

import re
import shlex
from pathlib import Path
from typing import Final

from raftcache.common.text.program import PROGRAM

RDB_HEAD_BYTES: Final = 9


def is_rdb(head: bytes) -> bool:
    """Return whether a file that begins with these bytes is an RDB file."""
    return re.match(rb"REDIS[0-9]{4}|VALKEY[0-9]{3}", head) is not None


def explain_rdb(path: str | None) -> str:
    """Return the error message for an RDB file, with the commands that import the file.

    ``path`` is None if the input has no file name.
    """
    file = Path(path or "FOLDER/FILE")
    place = shlex.join(["--dir", str(file.parent), "--dbfilename", file.name])
    return (
        f"{path or 'the input'} is an RDB file, which only Redis can read. Serve it with Redis, "
        "and import from that server:\n"
        f"  redis-server --bind 127.0.0.1 --port 6390 --save '' {place} &\n"
        f"  {PROGRAM} import redis://127.0.0.1:6390"
    )
