"""Fixtures with the project as a package, installed in an environment of its own."""

import subprocess
import sys
import venv
import zipfile
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from tests.support.paths import ROOT

DEPENDENCIES = Path(msgspec.__file__).parents[1]
"""The folder of the installed packages, which the imitation of macOS borrows from `.venv`."""
CLIENT_NEEDS = ("zmq", "pyzmq.libs", "msgspec")
COMMAND = """#!{python}
import sys
from raftcache_orchestrator.cli import main
sys.exit(main())
"""
"""The script that pip generates for the entry point `raftcache`."""


@pytest.fixture(scope="session")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Build the wheel with the installed build backend, without a network."""
    folder = tmp_path_factory.mktemp("wheel")
    subprocess.run(
        [sys.executable, "-m", "build", "--wheel", "--no-isolation", "--outdir", folder, ROOT],
        check=True,
        capture_output=True,
    )
    (built,) = folder.glob("*.whl")
    return built


@pytest.fixture(scope="session")
def fresh(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A fresh environment with the wheel and what the client needs; returns its Python.

    A wheel is an archive whose content belongs into site-packages, so that no pip is needed; the
    two dependencies are linked from the environment of the tests.
    """
    folder = tmp_path_factory.mktemp("fresh")
    venv.create(folder, with_pip=False, symlinks=True)
    (packages,) = (folder / "lib").glob("python*/site-packages")
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(packages)
    for name in CLIENT_NEEDS:
        if (DEPENDENCIES / name).exists():
            (packages / name).symlink_to(DEPENDENCIES / name)
    return folder / "bin" / "python"


@pytest.fixture
def complete(fresh: Path) -> Iterator[Path]:
    """The same environment with what the extra needs, and with pytest."""
    (packages,) = (fresh.parent.parent / "lib").glob("python*/site-packages")
    extra = packages / "extra.pth"
    extra.write_text(f"{DEPENDENCIES}\n")
    yield fresh
    extra.unlink()


@pytest.fixture
def programs(complete: Path) -> Path:
    """The folder of the programs in that environment, with the command `raftcache`."""
    command = complete.parent / "raftcache"
    command.write_text(COMMAND.format(python=complete))
    command.chmod(0o755)
    return complete.parent
