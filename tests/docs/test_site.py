"""What `bin/docs` adds to Zensical."""

import pytest

from docs.site.pages import mistakes, read_files
from orchestrator.hosting.config.table import SETTINGS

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


def test_a_search_for_kill_and_restart_scripts_finds_a_heading_of_the_demo_guide():
    lines = read_files()["guides/failover-demo.md"].decode().splitlines()

    assert any({"##", "kill", "restart", "script"} <= set(line.split()) for line in lines)
