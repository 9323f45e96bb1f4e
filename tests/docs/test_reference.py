"""The reference pages agree with the code, and every command on any page can be typed."""

import re
from pathlib import Path

import pytest

from bin.references import sentinel_chart
from bin.references.generate import DOCS, PAGES, fill
from orchestrator.cli import dispatch
from orchestrator.cli.registry import LISTED, TAKES_COMMAND
from tests.support import pages


@pytest.mark.parametrize("name", PAGES)
@pytest.mark.completeness
def test_the_generated_parts_are_up_to_date(name: str) -> None:
    """If not, run: .venv/bin/python -m bin.references.generate."""
    page = (DOCS / name).read_text(encoding="utf-8")

    assert fill(page, PAGES[name]()) == page


def test_a_page_without_a_place_for_the_generated_part_is_refused() -> None:
    with pytest.raises(ValueError, match="the page lacks"):
        fill("# A page\n", "a table")


@pytest.mark.parametrize("page", pages.PAGES, ids=lambda page: page.name)
def test_every_command_in_a_block_can_be_typed(page: Path) -> None:
    for words in pages.calls(page):
        parse(words)


def parse(words: list[str]) -> None:
    """Read a command line as the command does; raises UsageError if it can't be understood."""
    leading, verb, rest = dispatch.split_arguments(words)
    if verb is None:
        return
    own = dispatch._before_dashes(rest) if verb in TAKES_COMMAND else rest
    dispatch.build_parser(verb, dispatch.find_command(verb)).parse_args([*leading, *own])


@pytest.mark.parametrize("page", pages.PAGES, ids=lambda page: page.name)
def test_every_command_in_a_sentence_exists(page: Path) -> None:
    named = re.findall(r"`bin/cluster ([a-z]+)", page.read_text(encoding="utf-8"))

    assert set(named) <= {verb.split()[0] for verb in LISTED}


def test_api_reference_says_where_the_asyncio_client_differs() -> None:
    page = (DOCS / "reference/api.md").read_text(encoding="utf-8")

    def section(name: str) -> str:
        return " ".join(page.partition(f"\n### {name}\n")[2].partition("\n### ")[0].split())

    for name in ("watch", "close"):
        assert f"#### `AsyncClient.{name}`" in section("AsyncClient")
    assert "Only [`Client`](#client) has: `__contains__`," in section("AsyncClient")
    assert re.search(r"Not coroutines, [^.]*`close`", section("AsyncNearCache"))
    assert re.search(r"Coroutines, [^.]*`close`", section("AsyncNamespace"))


def test_the_chart_has_the_figures_of_the_comparison_with_sentinel() -> None:
    """If not, run: .venv/bin/python -m bin.references.sentinel_chart."""
    assert len(sentinel_chart.figures()) == len(sentinel_chart.SYSTEMS) * len(sentinel_chart.FAULTS)
    assert sentinel_chart.CHART.read_text(encoding="utf-8") == sentinel_chart.draw()
