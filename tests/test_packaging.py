"""The wheel: the client alone with two dependencies, the rest with the extra."""

import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tarfile
import zipfile
from pathlib import Path

import pytest

from raftcache.common.build import build_in
from tests.support.nowhere import NOWHERE
from tests.support.paths import ROOT

pytest_plugins = ["tests.support.installed"]
pytestmark = pytest.mark.processes


MANUAL = "raftcache_orchestrator/manual"
OTHER_PLUGINS = ("anyio", "hypothesispytest", "schemathesis", "timeout", "xdist")


@pytest.fixture(autouse=True)
def without_other_plugins(monkeypatch: pytest.MonkeyPatch) -> None:
    """Importing them would take most of the time of each pytest that these tests start."""
    monkeypatch.setenv("PYTEST_ADDOPTS", " ".join(f"-p no:{name}" for name in OTHER_PLUGINS))


def run(python: Path, *arguments: str, cwd: Path) -> "subprocess.CompletedProcess[str]":
    return subprocess.run(
        [python, "-I", *arguments], cwd=cwd, capture_output=True, text=True, check=False
    )


def test_the_client_is_imported_without_the_extra(fresh: Path, tmp_path: Path) -> None:
    program = """
import importlib.util, sys
from raftcache.client import Client
import raftcache
assert "site-packages" in raftcache.__file__, raftcache.__file__
for absent in ("aiohttp", "prometheus_client", "psutil", "yaml", "supervisor", "sortedcontainers"):
    assert importlib.util.find_spec(absent) is None, absent
with Client(f"tcp://{sys.argv[1]}", timeout=0.1):
    print("ready")
"""
    done = run(fresh, "-c", program, NOWHERE, cwd=tmp_path)

    assert (done.returncode, done.stdout) == (0, "ready\n"), done.stderr


@pytest.mark.feature("package")
def test_the_wheel_holds_the_product_and_nothing_else(wheel: Path) -> None:
    with zipfile.ZipFile(wheel) as archive:
        names = archive.namelist()
        (entry_points,) = (name for name in names if name.endswith("entry_points.txt"))
        (metadata,) = (name for name in names if name.endswith("METADATA"))
        assert "raftcache = raftcache_orchestrator.cli:main" in archive.read(entry_points).decode()
        needs = re.findall(r"Requires-Dist: ([\w-]+)(.*)", archive.read(metadata).decode())

    top = {name.split("/")[0].split("-")[0] for name in names}
    assert top == {"raftcache", "raftcache_orchestrator"}
    others = ("raftcache_orchestrator/testing/", f"{MANUAL}/")
    assert not [name for name in names if "test" in name and not name.startswith(others)]
    assert not [name for name in names if "__pycache__" in name]
    assert {"raftcache/py.typed", "raftcache_orchestrator/py.typed"} <= set(names)
    assert [name for name, rest in needs if "extra" not in rest] == ["msgspec", "pyzmq"]


def test_the_source_archive_holds_only_what_the_wheel_needs(tmp_path: Path) -> None:
    build = ("-m", "build", "--sdist", "--no-isolation", "--outdir", str(tmp_path))
    done = run(Path(sys.executable), *build, cwd=ROOT)
    assert done.returncode == 0, done.stderr

    with tarfile.open(next(tmp_path.glob("*.tar.gz"))) as archive:
        top = {name.split("/")[1] for name in archive.getnames()}

    of_the_backend = {".gitignore", "PKG-INFO", "pyproject.toml"}
    manual = {"docs", "README.md", "CHANGELOG.md", "LICENSE"}
    assert top - of_the_backend == {"raftcache", "orchestrator", *manual}


@pytest.mark.parametrize("path", ["start/tutorial.md", "guides/testing-your-service.md"])
def test_the_tests_of_a_page_pass_with_the_wheel(path: str, complete: Path, tmp_path: Path) -> None:
    """Each program of the page is in the file named by its first line."""
    page = (ROOT / "docs" / path).read_text(encoding="utf-8")
    programs = re.findall(r"```python\n# (\S+\.py)\n(.*?)```", page, re.DOTALL)
    assert len(programs) == page.count("```python"), "each program names its file"
    for name, text in programs:
        (tmp_path / name).write_text(text)
    (tmp_path / "pytest.ini").write_text("[pytest]\naddopts = --strict-markers\n")

    done = run(complete, "-m", "pytest", "-q", "-W", "error", str(tmp_path), cwd=tmp_path)

    assert done.returncode == 0, done.stdout + done.stderr
    assert f"{page.count('def test_')} passed" in done.stdout


def test_the_failover_example_runs_with_the_wheel(complete: Path, tmp_path: Path) -> None:
    done = run(complete, "-W", "error", str(ROOT / "docs/examples/failover.py"), cwd=tmp_path)

    assert (done.returncode, done.stderr) == (0, "")
    assert "read back: hello" in done.stdout


def test_without_the_extra_a_script_is_told_what_to_install(fresh: Path, tmp_path: Path) -> None:
    done = run(fresh, "-c", "from raftcache_orchestrator import Cluster", cwd=tmp_path)

    assert done.stderr.endswith("which is not installed: pip install 'raftcache[cluster]'\n")


SUITE = """
import pytest
from raftcache.client import Client

@pytest.mark.raft_cluster(nodes=1)
def test_it(raft_cluster):
    with Client.local(timeout=60) as cache:
        assert cache.incr("n") == 1

@pytest.mark.raft_cluster(nodes=1)
def test_the_next(raft_cluster):
    with Client.local(timeout=60) as cache:
        assert cache.incr("n") == 1
"""


@pytest.mark.parametrize(
    "conftest",
    [
        pytest.param(
            "", marks=[pytest.mark.feature("package"), pytest.mark.feature("pytest fixture")]
        ),
        'pytest_plugins = ["raftcache_orchestrator.testing"]',
        "from raftcache_orchestrator.testing import *",
        "from raftcache_orchestrator.testing import RaftCluster, raft_cluster",
        'import raftcache_orchestrator.testing\npytest_plugins = "raftcache_orchestrator.testing"',
    ],
)
def test_fixture_works_with_or_without_conftest_entries(
    conftest: str, complete: Path, tmp_path: Path
) -> None:
    (tmp_path / "conftest.py").write_text(conftest)

    run_suite(complete, "-I", tmp_path, {})


def test_a_suite_in_a_clone_may_name_the_plugin_of_the_clone(
    complete: Path, tmp_path: Path
) -> None:
    """Then the plugin is there twice, under two names."""
    (tmp_path / "conftest.py").write_text('pytest_plugins = ["orchestrator.testing"]')

    run_suite(complete, "-P", tmp_path, {"PYTHONPATH": str(ROOT)})


def run_suite(python: Path, option: str, folder: Path, environment: dict[str, str]) -> None:
    """Run SUITE, and check that its tests and an option of the plugin work."""
    (folder / "test_suite.py").write_text(SUITE)
    command = [python, option, "-m", "pytest", "-q", "-W", "error", "--strict-markers"]
    done = subprocess.run(
        [*command, "--raftcache-keep", folder],
        cwd=folder,
        env={**os.environ, **environment},
        capture_output=True,
        text=True,
        check=False,
    )

    assert done.returncode == 0, done.stdout + done.stderr
    assert "2 passed" in done.stdout
    (kept,) = re.findall("kept: (.+)", done.stdout)
    shutil.rmtree(kept)


def test_without_the_extra_pytest_runs_and_the_fixture_says_what_to_install(
    fresh: Path, tmp_path: Path
) -> None:
    (tmp_path / "test_suite.py").write_text(
        "import pytest\ndef test_without(): pass\n"
        "@pytest.mark.raft_cluster(nodes=5)\ndef test_with(raft_cluster): pass\n"
    )
    (tmp_path / "pytest.ini").write_text(
        "[pytest]\naddopts = --strict-markers --strict-config --raftcache-keep\n"
        "raft_cluster_nodes = 1\nraft_cluster_durability = memory\n"
    )
    program = """
import sys
sys.path.append(sys.argv[1])
sys.modules["yaml"] = None
import pytest
sys.exit(pytest.main(["-W", "error"]))
"""
    done = run(fresh, "-c", program, sysconfig.get_path("platlib"), cwd=tmp_path)

    assert "1 passed, 1 error" in done.stdout, done.stdout + done.stderr
    assert "pip install 'raftcache[cluster]'" in done.stdout


def test_without_the_extra_the_plugin_says_what_to_install(fresh: Path, tmp_path: Path) -> None:
    program = """
import sys
sys.path.append(sys.argv[1])
sys.modules["yaml"] = None
import pytest
sys.exit(pytest.main(["-p", "raftcache_orchestrator.testing", "--fixtures"]))
"""
    done = run(fresh, "-c", program, sysconfig.get_path("platlib"), cwd=tmp_path)

    assert done.returncode == pytest.ExitCode.USAGE_ERROR, done.stdout + done.stderr
    assert "pip install 'raftcache[cluster]'" in done.stderr


def test_the_package_has_the_documentation_and_says_where(fresh: Path, tmp_path: Path) -> None:
    help_page = run(fresh, "-m", "raftcache_orchestrator.cli", "--help", cwd=tmp_path).stdout
    (readme,) = re.findall("^documentation: (.+)$", help_page, re.MULTILINE)
    text = Path(readme).read_text(encoding="utf-8")

    links = re.findall(r"\]\(([^)#:]+)\)", text)
    assert "docs/start/install.md" in links
    assert [link for link in links if not Path(readme).parent.joinpath(link).exists()] == []


def test_messages_of_the_package_say_where_a_page_is(complete: Path, tmp_path: Path) -> None:
    def command(*words: str) -> "subprocess.CompletedProcess[str]":
        return run(complete, "-m", "raftcache_orchestrator.cli", *words, cwd=tmp_path)

    messages = [command("chaos", "list").stdout, command("simulate", "--with", "[]").stderr]

    for message in messages:
        (page,) = re.findall(r"\S+\.md", message)
        assert Path(page).is_absolute()
        assert Path(page).exists()
    assert command("init").returncode == 0
    assert "`raftcache up` starts it" in (tmp_path / "cluster.yaml").read_text()


@pytest.mark.parametrize("words", [["up"], ["run", "--", "true"], ["check"], ["simulate"]])
def test_without_the_extra_a_command_says_what_to_install(
    words: list[str], fresh: Path, tmp_path: Path
) -> None:
    (tmp_path / "cluster.yaml").write_text("base_port: auto\n")

    done = run(fresh, "-m", "raftcache_orchestrator.cli", *words, cwd=tmp_path)

    assert done.returncode == 69, done.stderr
    assert "which is not installed\n  pip install 'raftcache[cluster]'\n" in done.stderr


def test_the_installed_command_line_starts_a_cluster(programs: Path, tmp_path: Path) -> None:
    """Its messages call it `raftcache`."""
    (tmp_path / "cluster.yaml").write_text("base_port: auto\nnodes: 1\n")

    def command(*arguments: str) -> "subprocess.CompletedProcess[str]":
        return run(programs / "python", str(programs / "raftcache"), *arguments, cwd=tmp_path)

    try:
        page = command("--help")
        assert page.stdout.startswith("usage: raftcache ")
        assert "bin/cluster" not in page.stdout
        up = command("up")
        assert up.returncode == 0, up.stderr
        assert "raftcache set greeting hello" in up.stdout
        assert command("set", "bin/cluster", "b").returncode == 0
        assert command("keys").stdout == "bin/cluster\n", "the name is not replaced in data"
    finally:
        down = command("down")
    assert down.returncode == 0, (down.stdout, down.stderr)


def test_the_wheel_is_the_same_build_as_its_source(fresh: Path, tmp_path: Path) -> None:
    program = "from raftcache.common.build import build_in; print(build_in())"

    assert run(fresh, "-c", program, cwd=tmp_path).stdout.strip() == build_in()
