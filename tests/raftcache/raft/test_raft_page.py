"""``docs/internals/raft.md`` names code and tests that exist."""

import ast
import re
from pathlib import Path

import pytest

from tests.support.paths import ROOT

PAGE = (ROOT / "docs" / "internals" / "raft.md").read_text()
NAMES = sorted(set(re.findall(r"`([\w/]+\.py):([\w.]+)`", PAGE)))


def names_in(path: Path) -> set[str]:
    """Return what a file defines at its top level, and ``Class.method`` for methods."""
    found: set[str] = set()
    for node in ast.parse(path.read_text()).body:
        if isinstance(node, ast.FunctionDef | ast.ClassDef):
            found.add(node.name)
        if isinstance(node, ast.ClassDef):
            found |= {
                f"{node.name}.{item.name}"
                for item in node.body
                if isinstance(item, ast.FunctionDef)
            }
    return found


@pytest.mark.parametrize("file", sorted({file for file, _ in NAMES}))
def test_raft_page_references_only_existing_functions_and_tests(file: str) -> None:
    folder = ROOT / ("tests/raftcache" if Path(file).name.startswith("test_") else "raftcache")
    if file.startswith("orchestrator/"):
        folder = ROOT
    elif "/" not in file:
        folder /= "raft"

    named = {name for other, name in NAMES if other == file}

    assert named <= names_in(folder / file)


def test_each_rule_has_its_code_and_its_test() -> None:
    rules = PAGE.partition("## Deviations")[0].split("\n- ")[1:]

    code_and_test = re.compile(r"\(`[\w/]+\.py:[^)]+\)\.\n  - `(\w+/)*test_\w+\.py:")
    incomplete = [rule for rule in rules if not code_and_test.search(rule)]

    assert len(rules) > 60
    assert incomplete == []
