"""What type checkers and error messages tell a user about the public classes."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from raftcache import client, errors
from raftcache.client import recipes
from tests.support.paths import ROOT
from tests.support.programs import program

PROGRAM = Path(__file__).with_name("typed_program.py")
PUBLIC = {name: getattr(module, name) for module in (client, recipes) for name in module.__all__}


def check(*command):
    environment = {**os.environ, "PYRIGHT_PYTHON_IGNORE_WARNINGS": "1"}  # no look for updates
    done = subprocess.run(
        command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.slow
def test_types_are_exact_in_mypy(tmp_path):
    check(
        sys.executable, "-m", "mypy", "--strict", "--config-file=", shutil.copy(PROGRAM, tmp_path)
    )


@pytest.mark.slow
def test_types_are_exact_in_pyright():
    check(program("pyright", "python"), "--pythonpath", sys.executable, PROGRAM)


def test_package_exports_every_error():
    names = {
        error.__name__
        for error in vars(errors).values()
        if isinstance(error, type) and issubclass(error, errors.RequestError)
    }
    assert names | {"RaftCacheError"} <= set(client.__all__)
    assert all(hasattr(client, name) for name in client.__all__)
