"""Every page and heading that a link, a message, the help or a comment names exists.

``bin/docs build`` checks the links in the manual and in the changelog.
"""

import re
from pathlib import Path

import pytest

from tests.support.paths import ROOT

FENCED = re.compile(r"^ *```.*?^ *```$", re.MULTILINE | re.DOTALL)
LINK = re.compile(r"\]\(([^)#:\s]*)(?:#([^)\s]+))?\)")
PATH = re.compile(r"\b((?:tests/)?docs/[\w/-]+\.\w+)(?:#([\w-]+))?")
TEXT_FILES = {".py", ".sh", ".yaml", ".yml", ".toml", ".json", ".js", ".html", ".lua", ".md", ""}


def anchors(page: Path) -> set[str]:
    """Return the anchors that GitHub gives the headings of a page."""
    text = FENCED.sub("", page.read_text(encoding="utf-8"))
    headings = re.findall(r"^#+ (.+)$", text, re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def exists(path: Path, anchor: str) -> bool:
    return path.exists() and (not anchor or anchor in anchors(path))


def links(page: Path) -> list[tuple[Path, str]]:
    found = LINK.findall(FENCED.sub("", page.read_text(encoding="utf-8")))
    return [((page.parent / path).resolve() if path else page, anchor) for path, anchor in found]


@pytest.mark.parametrize(
    "page",
    [ROOT / "README.md", *sorted(ROOT.glob("benchmarks/**/*.md"))],
    ids=lambda page: str(page.relative_to(ROOT)),
)
def test_every_link_has_a_target(page: Path) -> None:
    assert [link for link in links(page) if not exists(*link)] == []


def test_every_page_that_the_source_names_exists() -> None:
    folders = ("raftcache", "orchestrator", "benchmarks", "bin", "docs")
    files = [*ROOT.glob("*.*"), *(path for name in folders for path in (ROOT / name).rglob("*"))]
    named = {
        (str(file.relative_to(ROOT)), path, anchor)
        for file in files
        if file.is_file() and file.suffix in TEXT_FILES
        for path, anchor in PATH.findall(file.read_text(encoding="utf-8", errors="replace"))
    }

    assert named
    assert [one for one in sorted(named) if not exists(ROOT / one[1], one[2])] == []
