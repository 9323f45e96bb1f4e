"""What `bin/docs` adds to Zensical."""

import re
import shlex

import pytest

from docs.site.pages import mistakes, read_files
from orchestrator.hosting.config.table import SETTINGS
from tests.support.pages import blocks
from tests.support.paths import ROOT

FILES = {"README.md": b"- [A](guides/a.md)\n", "guides/a.md": b"", "examples/a.py": b""}


def test_a_page_outside_the_index_is_reported():
    assert list(mistakes({**FILES, "b.md": b""})) == ["b.md: add this page to docs/README.md"]


@pytest.mark.parametrize("link", ["b.md", "../examples/b.py", "../examples/", "/README.md"])
def test_a_link_that_would_break_is_reported(link):
    [mistake] = mistakes({**FILES, "guides/a.md": f"[`text`]({link})".encode()})

    assert mistake.startswith(f"guides/a.md: {link} ")


def test_working_links_and_code_are_accepted():
    page = b"[a](../examples/a.py) [b](a.md#b) [c](https://c.example) `d[0](e)`\n```\nf[0](g)\n```"

    assert list(mistakes({**FILES, "guides/a.md": page})) == []


def test_each_setting_has_a_heading_for_the_search():
    page = read_files()["reference/configuration.md"].decode()

    assert [name for name in SETTINGS if f"### `{name}`" not in page] == []


@pytest.mark.parametrize(
    ("search", "page"),
    [
        ("kill restart script", "guides/failover-demo.md"),
        ("five nodes", "operate/operations.md"),
        ("CI", "guides/testing-your-service.md"),
        ("Node.js client", "guides/redis.md"),
    ],
)
def test_a_common_search_finds_a_heading(search, page):
    """The search lists headings first."""
    headings = re.findall(r"^## .+", read_files()[page].decode(), re.MULTILINE)

    assert any(set(search.split()) <= set(heading.split()) for heading in headings)


def test_the_first_page_has_the_picture_and_commands_of_the_readme():
    """``test_commands`` runs them there."""
    first_page = ROOT / "docs/README.md"
    [first] = blocks(first_page)
    tested = [commands(block.text) for block in blocks(ROOT / "README.md") if block.is_run]

    assert "(pictures/failover.gif)" in first_page.read_text()
    assert commands(first.text) in tested


def commands(text):
    return [shlex.split(line, comments=True) for line in text.splitlines()]
