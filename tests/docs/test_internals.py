"""The pages for contributors name only code that exists. ``test_facts`` checks whole paths."""

import re
from pathlib import Path

import pytest

from raftcache import raft
from tests.support.paths import ROOT

CHAPTERS = [
    ROOT / f"docs/internals/{name}.md"
    for name in (
        "overview",
        "raft",
        "node",
        "store",
        "client",
        "gateways",
        "orchestrator",
        "testing",
    )
]
PAGES = [*CHAPTERS, ROOT / "docs/CONTRIBUTING.md"]
PYTHON_FILE = re.compile(r"`([\w/]+\.py)`")
NAME = re.compile(r"`(_?[A-Z]\w+|[a-z]+_\w+)`")


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_python_files_are_named_by_their_whole_path(page: Path) -> None:
    files = PYTHON_FILE.findall(page.read_text(encoding="utf-8"))

    assert files
    assert [file for file in files if not (ROOT / file).is_file()] == []


def test_the_introduction_of_raft_names_each_of_its_modules() -> None:
    modules = {path.stem for path in (ROOT / "raftcache/raft").glob("[!_]*.py")}

    assert set(re.findall(r"``(\w+)``", raft.__doc__)) == modules


def test_the_names_in_a_step_of_a_recipe_are_in_its_files() -> None:
    recipes = PAGES[-1].read_text(encoding="utf-8").partition("## Recipes")[2]
    steps = re.findall(r"^(?:\||-|\d\.) .*(?:\n +\S.*)*", recipes, re.MULTILINE)
    named = [
        (name, files)
        for step in steps
        if (files := PYTHON_FILE.findall(step))
        for name in NAME.findall(step)
    ]

    assert named
    assert [
        (name, files)
        for name, files in named
        if not any(re.search(rf"\b{name}\b", (ROOT / file).read_text()) for file in files)
    ] == []
