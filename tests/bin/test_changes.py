"""Which files count as changed, and which tests mirror or import them."""

import os
import subprocess
from pathlib import PurePosixPath

import pytest

from tests.support.changes import (
    TESTS_OF_ALL_FILES,
    GitError,
    describe,
    find_changes,
    importing_tests,
    mirroring_tests,
)
from tests.support.paths import ROOT

TESTS = (
    "test_tidy.py",
    "test_packaging.py",
    "app/store/test_a.py",
    "app/store/test_b.py",
    "app/store/lists/test_c.py",
    "app/node/test_d.py",
    "docs/test_e.py",
    "system/test_edits.py",
    "system/test_f.py",
    "system/test_store.py",
)


def write(root, *names):
    for name in names:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        with (root / name).open("a") as file:
            file.write(f"{name}\n")


def git(root, *commands):
    for command in commands:
        author = ("-c", "user.name=test", "-c", "user.email=test@example.org")
        subprocess.run(["git", *author, *command.split()], cwd=root, check=True)


def commit(root, *names):
    write(root, *names)
    git(root, "add .", "commit --quiet --message change")


def changes_in(root):
    base, files = find_changes(root)
    return base, set(map(str, files))


@pytest.fixture
def clone(tmp_path, monkeypatch):
    """A clone of the repository ``origin`` beside it."""
    for name in [name for name in os.environ if name.startswith("GIT_")]:
        monkeypatch.delenv(name)  # In a hook of Git, they name the project's repository.
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", os.devnull)
    git(tmp_path, "init --quiet --initial-branch main origin")
    (tmp_path / "origin/.gitignore").write_text("ignored\n")
    commit(tmp_path / "origin", "edited", "moved", "same")
    git(tmp_path, "clone --quiet origin clone")
    return tmp_path / "clone"


@pytest.mark.processes
@pytest.mark.parametrize(
    ("commands", "base", "committed"),
    [
        ([], "@{upstream}", {"committed"}),
        (["switch --create new"], "origin/HEAD", {"committed"}),
        (["switch --detach"], "origin/HEAD", {"committed"}),
        (["remote remove origin", "switch --create new"], "main", {"committed"}),
        (["remote remove origin"], "main", set()),
        (["remote remove origin", "branch --move trunk"], "HEAD", set()),
    ],
)
def test_own_commits_and_uncommitted_files_are_changes(clone, commands, base, committed):
    commit(clone.with_name("origin"), "of others")
    git(clone, "fetch --quiet", *commands)
    assert changes_in(clone) == (base, set())

    commit(clone, "committed")
    git(clone, "mv moved staged")
    write(clone, "edited", "new folder/größe", "ignored")

    uncommitted = {"moved", "staged", "edited", "new folder/größe"}
    assert changes_in(clone) == (base, committed | uncommitted)


@pytest.mark.processes
def test_changes_are_unknown_without_git_or_a_repository(clone, monkeypatch):
    write(clone, "unpacked/file")
    with pytest.raises(GitError, match="not a Git repository"):
        find_changes(clone / "unpacked")
    git(clone, "init --quiet unpacked")
    with pytest.raises(GitError, match="HEAD"):
        find_changes(clone / "unpacked")
    monkeypatch.setenv("PATH", str(clone))
    with pytest.raises(GitError, match="can't be started"):
        find_changes(clone)


@pytest.mark.parametrize(
    ("file", "expected"),
    [
        ("app/store/a.py", {"a", "b"}),
        ("app/store/apply/page.js", {"a", "b"}),
        ("app/store/apply/lists/push.py", {"c"}),
        ("app/node/edits.py", {"d", "edits"}),
        ("app/node/edits/undo.py", {"d", "edits"}),
        ("app/settings.py", {"a", "b", "c", "d"}),
        ("tests/app/store/test_a.py", {"a"}),
        ("tests/app/store/test_deleted.py", set()),
        ("tests/app/store/conftest.py", {"a", "b"}),
        ("docs/guide.md", set()),
        ("cluster.yaml", set()),
    ],
)
def test_a_file_is_mirrored_by_its_folder_and_its_name(tmp_path, file, expected):
    write(tmp_path / "tests", *TESTS, "app/store/apply/__pycache__/stale.pyc")

    found = mirroring_tests(tmp_path, [PurePosixPath(file)])

    assert {test.stem.removeprefix("test_") for test in found} == {"tidy", *expected}


@pytest.mark.parametrize(
    ("file", "source", "is_selected"),
    [
        ("app/log.py", "import os, app.log as other", True),
        ("app/log.py", "from app.log import Log", True),
        ("app/log.py", "def test():\n from app import (\n other,\n log)", True),
        ("app/log.py", "from app.log import (", True),
        ("app/__init__.py", "from app import Log", True),
        ("tests/node/log.py", "from . import log", True),
        ("tests/log.py", "from ..log import Log", True),
        ("tests/log.py", "from .log import Log", False),
        ("app/log.py", "import app.logs  # import app.log", False),
        ("app/log.md", "import app.log", False),
    ],
)
def test_a_module_selects_the_tests_that_import_it(tmp_path, file, source, is_selected):
    test = tmp_path / "tests/node/test_a.py"
    test.parent.mkdir(parents=True)
    test.write_text(source)

    assert (test in importing_tests(tmp_path, [PurePosixPath(file)])) == is_selected


def test_a_whole_folder_is_named_in_one_line(tmp_path):
    write(tmp_path / "tests", *TESTS)

    found = mirroring_tests(tmp_path, [PurePosixPath("app/store/edits.py")])

    assert describe(tmp_path, found) == [
        "tests/test_tidy.py",
        "tests/app/store/test_*.py (2 files)",
        "tests/system/test_edits.py",
    ]


@pytest.mark.completeness
@pytest.mark.parametrize("package", ["raftcache", "orchestrator", "benchmarks", "bin"])
def test_every_source_folder_has_tests_that_mirror_it(package):
    files = [file.relative_to(ROOT) for file in (ROOT / package).rglob("*.py")]

    for folder in {file.parent for file in files}:
        found = mirroring_tests(ROOT, [PurePosixPath(folder, "__init__.py")])
        assert found > {ROOT / "tests" / TESTS_OF_ALL_FILES}, folder
