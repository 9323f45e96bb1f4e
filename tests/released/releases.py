"""The releases. Each is a commit, and has a folder here with what was recorded from it."""

import fcntl
import io
import json
import lzma
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path
from typing import Any

import pytest

from raftcache.common.upgrades import OLDEST_NODE_RELEASE

HERE = Path(__file__).parent
COMMITS = {
    "0.1.0a1": "f8340bf",
    "0.1.0a2": "855975b",
    "0.1.0": "e65ea89",
    "0.2.0": "bffc3938",
    "0.3.0": "a5b116db",
    "0.4.0": "4d0cbda4",
    "0.5.0": "b23180ae",
    "0.6.0": "afb8b07d",
    "0.7.0": "e928ae74",
    "0.8.0": "891a6d3b",
    "0.9.0": "0d64fc90",
    "1.0.0": "d0470de4",
    "1.1.0": "65ea1f0f",
    "2.0.0": "55ffa181",
}
"""The commit of each release. The two previews of 0.1.0 report their version as 0.1.0."""
RELEASES = list(COMMITS)
"""Oldest first."""
PREVIOUS_RELEASE = OLDEST_NODE_RELEASE
"""The release that users upgrade from node by node.

It is not always the newest one: a release is recorded before it is published, and an upgrade from
that recording would go from the current code to itself.
"""
PACKAGES = ("raftcache", "orchestrator")
COMPILED = Path(sys.prefix) / "releases"
"""A cache in the virtual environment, which all runs and their workers share."""


def releases_with(name: str) -> list[str]:
    """Return the releases that have a recorded file."""
    return [release for release in RELEASES if (HERE / release / name).exists()]


def recorded(release: str, name: str) -> Any:
    """Return the content of a recorded JSON file."""
    return json.loads((HERE / release / name).read_text())


def unpack(release: str, name: str, folder: Path) -> Path:
    """Unpack a recorded folder, and return its path."""
    with tarfile.open(HERE / release / f"{name}.tar.xz") as archive:
        _extract(archive, folder)
    return folder / name


def decompress(release: str, name: str, folder: Path) -> Path:
    """Write a recorded file into a folder, and return its path."""
    (folder / name).write_bytes(lzma.decompress((HERE / release / f"{name}.xz").read_bytes()))
    return folder / name


def check_out(release: str, folder: Path) -> None:
    """Write the source of a release, from the project's history.

    It includes the bytecode, which each process of each test would otherwise compile again.
    """
    COMPILED.mkdir(exist_ok=True)
    compiled = COMPILED / COMMITS[release]
    with (COMPILED / f"{release}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not compiled.exists():
            unfinished = COMPILED / f"{release}.new"
            _write_source(release, unfinished)
            subprocess.run([sys.executable, "-m", "compileall", "-q", unfinished], check=True)
            unfinished.rename(compiled)
    for package in PACKAGES:
        shutil.copytree(compiled / package, folder / package, dirs_exist_ok=True)


def _write_source(release: str, folder: Path) -> None:
    packed = subprocess.run(
        ["git", "archive", COMMITS[release], *PACKAGES],
        cwd=HERE.parents[1],
        capture_output=True,
        check=False,
    )
    if packed.returncode:
        pytest.skip(f"release {release} is missing: run `git fetch --unshallow` in a clone")
    with tarfile.open(fileobj=io.BytesIO(packed.stdout)) as archive:
        _extract(archive, folder)


def _extract(archive: tarfile.TarFile, folder: Path) -> None:
    # Python has extraction filters only since 3.11.4.
    archive.extraction_filter = getattr(tarfile, "data_filter", None)
    archive.extractall(folder)  # noqa: S202 - the project's own archives
