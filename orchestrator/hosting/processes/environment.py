"""Environment variables for the Python programs that the orchestrator starts."""

import os
import sys
from pathlib import Path

import raftcache

from ..config.spec import PASSWORD_VARIABLE

_KEPT = {
    "PYTHONDONTWRITEBYTECODE",
    "PYTHONFAULTHANDLER",
    "PYTHONHASHSEED",
    "PYTHONMALLOC",
    "PYTHONNOUSERSITE",
    "PYTHONPERFSUPPORT",
    "PYTHONPYCACHEPREFIX",
    "PYTHONUSERBASE",
}


def program_environment() -> dict[str, str]:
    """Return the environment of this process without most ``PYTHON...`` variables.

    For example, PYTHONWARNINGS=error would turn a library's warning into the end of a node, and
    PYTHONHOME would give it another standard library.
    """
    environment = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith("PYTHON") or name in _KEPT
    }
    environment.pop(PASSWORD_VARIABLE, None)  # The gateway reads it from a file.
    # Parent and child must decode paths in the same way, whatever the locale is.
    environment["PYTHONUTF8"] = str(int(sys.getfilesystemencoding() == "utf-8"))
    assert raftcache.__file__ is not None, "raftcache is a package with a file"
    environment["PYTHONPATH"] = str(Path(raftcache.__file__).resolve().parent.parent)
    return environment
