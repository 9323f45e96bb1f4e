"""Programs and packages that only some tests need. ``tests/install.sh`` installs them.

Without them those tests are skipped, which fails the run in CI (``skips``).
"""

import importlib
import os
import shutil
import sys
from pathlib import Path
from types import ModuleType
from typing import NoReturn

import pytest

from .paths import ROOT

TOOLS = ROOT / ".venv" / "tools"
"""Where ``tests/install.sh`` puts what belongs neither to the system nor to Python."""
NODE_MODULES = TOOLS / "node" / "node_modules"
KUBERNETES = TOOLS / "kubernetes" / "bin"
PYTHON_SHEBANG = f'#!/bin/sh\n"exec" "{sys.executable}" "$0" "$@"'
"""Starts a script with this Python, even if its path has a space. Python only sees strings."""


def skip_missing(what: str, part: str) -> NoReturn:
    """Skip the test, and name the command that installs ``part``."""
    pytest.skip(f"{what} is not installed: run `tests/install.sh {part}`", allow_module_level=True)


def program(name: str, part: str) -> str:
    """Return the path of a program, or skip the test."""
    folders = [str(Path(sys.executable).parent), os.environ["PATH"], str(KUBERNETES)]
    return shutil.which(name, path=os.pathsep.join(folders)) or skip_missing(name, part)


def package(name: str, part: str) -> ModuleType:
    """Import an optional Python package, or skip the test."""
    try:
        return importlib.import_module(name)
    except ImportError:
        skip_missing(name, part)


def system_daemon(name: str) -> str:
    """Return the path of a server that Debian puts outside the PATH of ordinary users."""
    return shutil.which(name, path="/usr/sbin") or program(name, "system")


def node_js() -> str:
    """Return the path of Node.js, which finds its packages with ``NODE_PATH=NODE_MODULES``."""
    if not NODE_MODULES.is_dir():
        skip_missing("Node.js with its packages", "node")
    return program("node", "node")


def free_threaded_python() -> Path:
    """Return the path of a Python without the GIL, which has the packages of the client's tests."""
    return _conda_python("A free-threaded Python", "freethreading")


def newest_python() -> Path:
    """Return the path of conda-forge's newest Python, which has the packages of a cluster."""
    return _conda_python("The newest Python", "newestpython")


def _conda_python(what: str, part: str) -> Path:
    if not (TOOLS / part / "complete").exists():
        skip_missing(what, part)
    return TOOLS / part / "bin" / "python"


def django_tests() -> Path:
    """Return the folder with Django's own tests, or skip the test."""
    return next(TOOLS.glob("django/*/tests"), None) or skip_missing("Django's source", "django")


DJANGO_RUNNER = ROOT / "tests" / "support" / "run_django_tests.py"
"""The program that runs Django's tests of cache backends."""
