"""Tests the lowest versions that pyproject.toml allows: ``python3 tests/lowest_versions/run.py``.

It builds the package, and installs it in a temporary environment. There the pytest plugin runs a
cluster with the lowest pytest of the extra `testing`. Then the tests that use the dependencies most
run with pytest's ``minversion``. Use the lowest Python: old versions have no wheels for newer ones.
"""

import re
import subprocess
import sys
import tempfile
import tomllib
import venv
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TESTS = [
    "tests/raftcache/gateway/http",
    "tests/raftcache/gateway/redis/scripts/test_workers.py",
    "tests/raftcache/gateway/test_released.py",
    "tests/orchestrator/admin/redis_copy/test_dry_run.py",
    "tests/orchestrator/hosting/test_cluster_file.py",
    "tests/orchestrator/hosting/test_processes.py",
    "tests/raftcache/standalone",
    "tests/raftcache/protocol/test_refusals.py",
    "tests/released/test_standalone.py::test_data_folder_opens_and_clients_keep_their_roles",
]
SUITE = """
import pytest
from raftcache.client import Client

@pytest.mark.raft_cluster(nodes=3)
def test_a_value_survives_a_failover(raft_cluster):
    with Client.local(timeout=60) as cache:
        cache.set("a", "1")
        raft_cluster.kill("leader")
        assert cache.get("a") == b"1"
"""


def lowest_versions(project: dict) -> dict[str, str]:
    """Return the lower bound of each requirement; one without it is an error."""
    extras = project["project"]["optional-dependencies"].values()
    found = {}
    for requirement in [
        *project["build-system"]["requires"],
        *project["project"]["dependencies"],
        *(one for extra in extras for one in extra),
    ]:
        bound = re.match(r"([\w-]+)>=([\d.]+)", requirement)
        if bound is None:
            sys.exit(f"pyproject.toml: {requirement} has no lower bound")
        found[bound[1]] = bound[2]
    return found


def run(folder: Path) -> None:
    """Install and test in this empty folder."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    lowest = lowest_versions(project)
    pins = (ROOT / "bin" / "constraints.txt").read_text().splitlines()
    tools = [pin for pin in pins if pin.startswith(("hypothesis==", "pytest-"))]
    venv.create(folder / "venv", symlinks=True)
    python = folder / "venv" / "bin" / "python"

    def install(*arguments: str | Path) -> None:
        pip = [sys.executable, "-m", "pip", "--python", python, "--disable-pip-version-check"]
        options = ["--quiet", "--no-compile", "--only-binary=:all:"]
        subprocess.run([*pip, "install", *options, *arguments], check=True)

    def test(place: Path, *arguments: str) -> None:
        subprocess.run([python, "-m", "pytest", "-q", *arguments], cwd=place, check=True)

    install(*(f"{name}=={version}" for name, version in lowest.items()))
    install("--no-build-isolation", f"{ROOT}[cluster,testing]")
    (folder / "test_plugin.py").write_text(SUITE)
    test(folder, "--strict-markers", "test_plugin.py")
    install(f"pytest=={project['tool']['pytest']['ini_options']['minversion']}", *tools)
    test(ROOT, "-p", "no:raftcache", *TESTS)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        try:
            run(Path(temporary))
        except subprocess.CalledProcessError:
            sys.exit("FAILED with the lowest versions: fix the code, or raise the bound")
