"""Other programs that check generated files, without a network."""

import shutil
import subprocess
import sys
from importlib.util import find_spec

from tests.support.programs import skip_missing


def complaints_of(program, *arguments, cwd):
    """Return what a program prints about a file; empty if it is valid."""
    is_module = "_" in program
    if not (find_spec(program) if is_module else shutil.which(program)):
        skip_missing(program, "python" if is_module else "system")
    done = subprocess.run(
        [*([sys.executable, "-m"] if is_module else []), program, *arguments],
        cwd=cwd,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    return done.stdout or (f"exit code {done.returncode}" if done.returncode else "")
