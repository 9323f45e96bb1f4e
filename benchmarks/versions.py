"""Other commits, with which the working tree is compared.

The programs that run with another commit come from the working tree. They must not import internal
modules of ``raftcache``, whose paths differ between commits.
"""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .peers.system import ROOT


@contextmanager
def checked_out(commit: str) -> Iterator[tuple[str, Path]]:
    """Yield the short name of a commit, and a temporary folder with its files."""
    with tempfile.TemporaryDirectory(prefix="raftcache-against-") as temporary:
        folder = Path(temporary)
        name = _check_out(commit, folder)
        # The folder comes first in PYTHONPATH, where its benchmarks would hide this package.
        shutil.rmtree(folder / "benchmarks", ignore_errors=True)
        yield name, folder


def _check_out(commit: str, folder: Path) -> str:
    """Write the files of a commit to ``folder``; return its short name."""
    git = ["git", "-C", str(ROOT)]
    found = subprocess.run(
        [*git, "rev-parse", "--short", "--verify", "--end-of-options", f"{commit}^{{commit}}"],
        stdout=subprocess.PIPE,
        text=True,
        check=False,
    )
    if found.returncode:
        raise SystemExit(f"benchmarks/run: this repository has no commit {commit!r}")
    name = found.stdout.strip()
    # Use a separate Git index, so that the repository's index stays unchanged.
    environment = {**os.environ, "GIT_INDEX_FILE": str(folder / ".index")}
    checkout = [*git, f"--work-tree={folder}", "checkout", "--quiet", name, "--", ":/"]
    subprocess.run(checkout, env=environment, check=True)
    return name
