"""What a Lua process starts with: its command line, environment and code.

An upgrade replaces the installed files while the gateway runs. So the gateway saves its code when
it starts, and sends that code to each new process. A fork would keep the code too, but it would
also copy the gateway's tokens, keys and sockets into a process that runs the scripts of clients.
"""

import json
import os
import sys
from functools import cache
from pathlib import Path
from typing import Final

from raftcache.common.build import PACKAGE

from . import sandbox
from .sandbox import launcher

_RUN_LAUNCHER: Final = "import json, sys; exec(json.loads(sys.stdin.buffer.readline()))"
_INHERITED_PREFIXES: Final = ("PYTHON", "LD_", "LANG", "LC_", "MALLOC_")
"""The variables that configure Python and the C library. Other variables may contain secrets."""


def command_line(shared_descriptor: int) -> list[str]:
    """Return the command for a process, which expects :func:`saved_code` on its standard input."""
    python = [sys.executable, "-P", "--check-hash-based-pycs", "always"]
    return [*python, "-c", _RUN_LAUNCHER, str(shared_descriptor), sandbox.__name__]


def environment() -> dict[str, str]:
    """Return the environment variables of a process."""
    inherited = {
        name: value for name, value in os.environ.items() if name.startswith(_INHERITED_PREFIXES)
    }
    return {**inherited, "PYTHONPATH": os.pathsep.join(sys.path)}


@cache
def saved_code() -> bytes:
    """Return the launcher and the source of the package, as they were at the first call."""
    files: launcher.SavedFiles = {
        str(path): (path.stat().st_mtime, path.read_bytes().decode("latin-1"))
        for pattern in ("[!.]*.py", "[!.]*.lua")
        for path in PACKAGE.rglob(pattern)
    }
    lines = [Path(launcher.__file__).read_text("utf-8"), (str(PACKAGE.parent), files)]
    return "".join(f"{json.dumps(line)}\n" for line in lines).encode()
