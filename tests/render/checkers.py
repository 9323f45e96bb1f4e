"""Other programs that check generated files, without a network."""

import os
import shutil
import subprocess
import sys
from importlib.util import find_spec

import pytest

HAVE_TO = "RAFTCACHE_TEST_RENDER"


def require(reason, variable=HAVE_TO):
    """Skip a test for this reason, or let it fail where nothing may be missing."""
    if os.environ.get(variable) == "required":
        pytest.fail(reason)
    pytest.skip(reason)


def complaints_of(program, *arguments, cwd):
    """Return what a program prints about a file; empty if it is valid."""
    is_module = "_" in program
    if not (find_spec(program) if is_module else shutil.which(program)):
        require(f"{program} is not installed: run tests/render/install.sh")
    done = subprocess.run(
        [*([sys.executable, "-m"] if is_module else []), program, *arguments],
        cwd=cwd,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    return done.stdout or (f"exit code {done.returncode}" if done.returncode else "")
