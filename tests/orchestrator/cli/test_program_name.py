"""The installed command suggests its own name, and leaves the text of users unchanged."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.paths import ROOT

pytestmark = pytest.mark.processes

MAIN = "import sys; from raftcache_orchestrator.cli import main; sys.exit(main())"
CLONE_NAME = "bin/cluster"


@pytest.fixture(scope="module")
def packages(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with both packages under the names that they have in a wheel."""
    folder = tmp_path_factory.mktemp("packages")
    shutil.copytree(ROOT / "raftcache", folder / "raftcache")
    shutil.copytree(ROOT / "orchestrator", folder / "raftcache_orchestrator")
    return folder


def output_of(packages: Path, folder: Path, *arguments: str) -> str:
    done = subprocess.run(
        [sys.executable, "-c", MAIN, *arguments],
        cwd=folder,
        env={"PYTHONPATH": str(packages)},
        capture_output=True,
        text=True,
        check=False,
    )
    return done.stdout + done.stderr


@pytest.mark.parametrize(
    ("arguments", "suggested"),
    [
        (["delete", "--prefix", ""], "raftcache keys"),
        (["--json", "delete", "--prefix", ""], "raftcache keys"),
        (["get", "--help"], "raftcache get greeting"),
    ],
)
def test_an_installed_package_names_its_own_command(
    packages: Path, tmp_path: Path, arguments: list[str], suggested: str
) -> None:
    output = output_of(packages, tmp_path, *arguments)

    assert suggested in output
    assert CLONE_NAME not in output


@pytest.mark.parametrize("form", [[], ["--json"]])
def test_results_and_errors_contain_paths_unchanged(
    packages: Path, tmp_path: Path, form: list[str]
) -> None:
    folder = tmp_path / CLONE_NAME
    folder.mkdir(parents=True)

    result, error = (output_of(packages, folder, *form, "init") for _ in range(2))

    assert f"{folder}/cluster.yaml" in result
    assert f"{folder}/cluster.yaml exists" in error
    assert CLONE_NAME not in (folder / "cluster.yaml").read_text()
