"""Lua is optional, because its package lupa has no wheel for some systems and Pythons."""

from importlib.util import find_spec
from typing import Final

from raftcache.common.text.program import IS_INSTALLED, PROGRAM_NAME

NEWEST_PYTHON: Final = "3.15"
"""The newest Python for which lupa has wheels. pyproject.toml and bin/launch.sh repeat it."""

_PIP: Final = "pip" if IS_INSTALLED else "pip --python .venv/bin/python"
_OTHER_PYTHON: Final = (
    f"install raftcache[cluster] with Python {NEWEST_PYTHON}"
    if IS_INSTALLED
    else f"install Python {NEWEST_PYTHON}, run `{PROGRAM_NAME} down`, and delete .venv"
)
NO_LUA: Final = (
    "Lua scripts can't run, because the Python package lupa is not installed."
    " Celery and other job libraries need them."
    f" Run `{_PIP} install lupa`, which may need a C compiler, and restart the gateway."
    f" Without a compiler, {_OTHER_PYTHON}"
)


def has_lua() -> bool:
    """Return whether lupa is installed, without importing it."""
    return find_spec("lupa") is not None
