"""Finds the files that differ from upstream, and the tests that mirror or import them."""

import ast
import os
import subprocess
from collections.abc import Iterable
from functools import cache
from pathlib import Path, PurePosixPath
from typing import NamedTuple

BASES = ("@{upstream}", "origin/HEAD", "main", "HEAD")
"""The files are compared with the first of these that exists. A new branch has no upstream."""
TESTS_OF_ALL_FILES = "test_tidy.py"


class GitError(Exception):
    """Git is missing, or can't compare the files."""


class Changes(NamedTuple):
    """The files that differ from ``base``, whether they are committed or not."""

    base: str
    files: list[PurePosixPath]


def find_changes(root: Path, bases: Iterable[str] = BASES) -> Changes:
    """Return the changes since the checked-out branch has left the first base that exists.

    Raises:
        GitError: they are unknown.
    """
    if not (root / ".git").exists():  # Otherwise Git would use a repository around this folder.
        raise GitError("this folder is not a Git repository")
    base, commit = _find_base(root, bases)
    changed = _git(root, "diff", "--name-only", "--no-renames", "-z", commit, "--")
    untracked = _git(root, "ls-files", "--others", "--exclude-standard", "-z")
    names = (changed + untracked).split("\0")
    return Changes(base, [PurePosixPath(name) for name in names if name])


def selected_tests(root: Path, files: list[PurePosixPath]) -> set[Path]:
    """Return the test files that a change of these files selects."""
    return mirroring_tests(root, files) | importing_tests(root, files)


def mirroring_tests(root: Path, files: Iterable[PurePosixPath]) -> set[Path]:
    """Return the test files that mirror these files. A test file mirrors itself."""
    tests = root / "tests"
    all_tests = _tests_below(tests)
    found: set[Path] = set()
    for file in files:
        found.add(tests / TESTS_OF_ALL_FILES)
        names = _mirroring_names(tests, file)
        found.update(test for test in all_tests if test.name in names)
        if file.parts[0] == "tests" and file.match("test_*.py"):
            found.add(root / file)
        elif file.suffix != ".md" and (folder := _mirroring_folder(tests, file)) != tests:
            found.update(list(folder.glob("test_*.py")) or _tests_below(folder))
    return found & all_tests


def importing_tests(root: Path, files: Iterable[PurePosixPath]) -> set[Path]:
    """Return the test files that import one of these files directly."""
    paths = (file.with_suffix("") for file in files if file.suffix == ".py")
    modules = {".".join(path.parts).removesuffix(".__init__") for path in paths}
    return {test for test in _tests_below(root / "tests") if _imports_any(root, test, modules)}


def describe(root: Path, tests: set[Path]) -> list[str]:
    """Name these test files; all test files of a folder get one line."""
    lines = []
    for folder in sorted({test.parent for test in tests}):
        files = sorted(folder.glob("test_*.py"))
        if len(files) > 1 and tests.issuperset(files):
            lines.append(f"{folder.relative_to(root)}/test_*.py ({len(files)} files)")
        else:
            lines += [str(file.relative_to(root)) for file in files if file in tests]
    return lines


def _imports_any(root: Path, test: Path, modules: set[str]) -> bool:
    source = test.read_bytes()
    if not any(module.rpartition(".")[2].encode() in source for module in modules):
        return False  # Parsing all tests would take seconds.
    try:
        nodes = ast.walk(ast.parse(source))
    except SyntaxError:
        return True  # pytest reports it.
    parts = test.relative_to(root).parts
    return any(name in modules for node in nodes for name in _imported_names(node, parts))


def _imported_names(node: ast.AST, importer: tuple[str, ...]) -> list[str]:
    """Return the absolute names in an import statement of the file with the path ``importer``."""
    if isinstance(node, ast.Import):
        return [alias.name for alias in node.names]
    if isinstance(node, ast.ImportFrom):
        package = importer[: -node.level] if node.level else ()
        module = ".".join(filter(None, (*package, node.module)))
        return [module, *(f"{module}.{alias.name}" for alias in node.names)]
    return []


def _mirroring_names(tests: Path, file: PurePosixPath) -> set[str]:
    """Return the names of the tests for a file, and for its folder if ``tests`` lacks that."""
    names = {f"test_{file.name}"}
    if file.suffix == ".py" and _mirroring_folder(tests, file).name != file.parent.name:
        names.add(f"test_{file.parent.name}.py")
    return names


def _mirroring_folder(tests: Path, file: PurePosixPath) -> Path:
    """Follow the path of a file in ``tests``, and skip the levels that have no tests there."""
    folder = tests
    for name in file.parent.parts:
        if _tests_below(folder / name):
            folder /= name
    return folder


@cache
def _tests_below(folder: Path) -> frozenset[Path]:
    return frozenset(folder.rglob("test_*.py"))


def _find_base(root: Path, bases: Iterable[str]) -> tuple[str, str]:
    """Return the name of the base, and its last commit that HEAD also has."""
    for base in bases:
        try:
            return base, _git(root, "merge-base", base, "HEAD").strip()
        except GitError as error:
            failure = error
    raise failure


def _git(root: Path, *arguments: str) -> str:
    try:
        done = subprocess.run(
            ["git", *arguments],
            cwd=root,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            check=False,
        )
    except OSError as error:
        raise GitError(f"git can't be started: {error.strerror}") from error
    if done.returncode:
        reason = done.stderr.decode(errors="replace").partition("\n")[0]
        raise GitError(f"git {arguments[0]} has failed: {reason}")
    return os.fsdecode(done.stdout)
