"""The report of a run, drawn by a browser."""

from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from orchestrator.verification.report.report import Run, render

if TYPE_CHECKING:
    from playwright.sync_api import Browser

OVERLAPS = """() => {
    const boxes = [...document.querySelectorAll("figure svg text")].map((text) => text.getBBox());
    const meet = (a, b) => a.x < b.x + b.width && b.x < a.x + a.width
        && Math.abs(a.y - b.y) < 0.8 * a.height;
    return boxes.filter((a, n) => boxes.some((b, m) => m > n && meet(a, b))).length;
}"""


@pytest.mark.parametrize("width", [1400, 390])
def test_the_times_of_an_election_can_be_read(
    browser: "Browser", tmp_path: Path, width: int
) -> None:
    started = {"kind": "election_started", "node": "n1", "term": 2, "stage": "vote"}
    won = {"node": "n1", "kind": "role", "role": "leader", "term": 2, "votes": ["n1", "n3"]}
    events = [{"t_ms": 1_100, **started}, {"t_ms": 2_800, **started}, {"t_ms": 2_900, **won}]
    page = tmp_path / "report.html"
    run = Run(
        title="a run",
        state="ok",
        sentence="Nothing was lost.",
        nodes=["n1", "n2", "n3"],
        began_ms=1_000.0,
        ended_ms=3_000.0,
        operations=[],
        events=events,
    )
    page.write_text(render(run), encoding="utf-8")
    tab = browser.new_page(viewport={"width": width, "height": 900})

    tab.goto(page.as_uri())

    assert tab.locator("figure svg text", has_text="asks for votes").count() > 0
    assert tab.evaluate(OVERLAPS) == 0
    tab.close()
