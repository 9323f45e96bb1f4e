"""The report of a run, drawn by a browser."""

import re
from contextlib import contextmanager
from itertools import combinations
from pathlib import Path

import pytest

from orchestrator.verification.demo.lessons.catalogue import BY_NAME
from orchestrator.verification.demo.lessons.run import run_lesson
from orchestrator.verification.report.report import Expectation, Fault, Gap, Run, render
from tests.orchestrator.verification.checker.builders import op
from tests.support.reports import run as recorded

pytestmark = pytest.mark.slow

OVERLAPS = """() => {
    const boxes = [...document.querySelectorAll("figure svg text")].map((text) => text.getBBox());
    const meet = (a, b) => a.x < b.x + b.width && b.x < a.x + a.width
        && Math.abs(a.y - b.y) < 0.8 * a.height;
    return boxes.filter((a, n) => boxes.some((b, m) => m > n && meet(a, b))).length;
}"""


@pytest.mark.parametrize("width", [1400, 390])
def test_the_times_of_an_election_can_be_read(browser, tmp_path: Path, width: int) -> None:
    started = {"kind": "election_started", "node": "n1", "term": 2, "stage": "vote"}
    won = {"node": "n1", "kind": "role", "role": "leader", "term": 2, "votes": ["n1", "n3"]}
    events = [{"t_ms": 1_100, **started}, {"t_ms": 2_800, **started}, {"t_ms": 2_900, **won}]

    with opened(browser, tmp_path, recorded([], events=events), width) as tab:
        assert tab.locator("figure svg text", has_text="asks for votes").count() > 0
        assert tab.evaluate(OVERLAPS) == 0


DRAWN = """
    window.drawn = [];
    const { fillText } = CanvasRenderingContext2D.prototype;
    CanvasRenderingContext2D.prototype.fillText = function (text, x, y, most = Infinity) {
        drawn.push({ text, x, y, width: Math.min(most, this.measureText(text).width) });
        fillText.apply(this, arguments);
    };
"""


@contextmanager
def opened(browser, folder: Path, shown: Run, width: int = 1400):
    """Open a report, which must cause no error and fit the width."""
    (folder / "report.html").write_text(render(shown), encoding="utf-8")
    errors = []
    with browser.new_page(viewport={"width": width, "height": 900}) as tab:
        tab.on("pageerror", errors.append)
        tab.add_init_script(DRAWN)
        tab.goto((folder / "report.html").as_uri())
        assert errors == []
        assert tab.evaluate("document.documentElement.scrollWidth") <= width
        yield tab


@pytest.mark.parametrize(("width", "count"), [(1400, 30), (390, 5), (390, 30)])
def test_every_fault_has_a_label_and_no_two_overlap(
    browser, tmp_path: Path, width: int, count: int
) -> None:
    text = "partition n1, n2 | n3, n4, n5 (n1 was the leader of term 1)"
    times = [1_000 + 1_990 * number / (count - 1) for number in range(count)]
    faults = [Fault(at_ms, at_ms + 10, text, "partition") for at_ms in times]

    with opened(browser, tmp_path, recorded([], faults=faults), width) as tab:
        drawn = tab.evaluate("drawn")
        assert tab.locator("#faults li").count() == count

    labels = [one for one in drawn if re.fullmatch(r"\d+(\. partition.*)?", one["text"])]
    assert {int(one["text"].partition(".")[0]) for one in labels} == set(range(1, count + 1))
    assert count > 5 or all(one["text"].endswith(text) for one in labels)
    for one, other in combinations(labels, 2):
        is_beside = one["x"] + one["width"] <= other["x"] or one["text"] == other["text"]
        assert is_beside or one["y"] != other["y"] or other["x"] + other["width"] <= one["x"]


@pytest.mark.parametrize("width", [1400, 390])
def test_the_longest_outage_has_its_label(browser, tmp_path: Path, width: int) -> None:
    gaps = [Gap(2_000, 2_008), Gap(2_010, 2_426), Gap(2_430, 2_440)]

    with opened(browser, tmp_path, recorded([], gaps=gaps), width) as tab:
        labels = {label["text"] for label in tab.evaluate("drawn")}

    assert "416 ms" in labels
    assert "8 ms" not in labels


def test_a_jump_to_the_time_axis_shows_the_nodes(browser, tmp_path: Path) -> None:
    clients = [f"{kind}{number}" for kind in ("c", "final") for number in range(1, 61)]
    reads = [op(client, "get", 2_900, 2_901) for client in clients]
    shown = recorded(reads, faults=[Fault(1_500, 1_600, "kill n1")], blamed=reads[-1:])

    with opened(browser, tmp_path, shown) as tab:
        tab.locator("#faults button").click()
        tab.wait_for_function("Math.abs(canvas.getBoundingClientRect().top) < 1")
        labels = {label["text"] for label in tab.evaluate("drawn")}

    assert {label for label in labels if "final" in label} == {"final reads", "final60"}


def test_a_period_that_was_not_recorded_is_labelled(browser, tmp_path: Path) -> None:
    shown = recorded([op("c1", "set a", 1_001, 1_002, rev=1)], unrecorded_ms=[(1_500, 2_500)])

    with opened(browser, tmp_path, shown) as tab:
        assert "not recorded" in {label["text"] for label in tab.evaluate("drawn")}
        assert "not recorded" in tab.inner_text("#legend")


@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_one_colour_has_one_meaning(browser, tmp_path: Path, scheme: str) -> None:
    names = "good bad unsure fault step gap leader follower candidate cut-off paused down"
    names += " starting unknown read write failed unanswered term-1 term-2 term-3 term-4 term-5"

    with opened(browser, tmp_path, recorded([])) as tab:
        tab.emulate_media(color_scheme=scheme)
        colours = tab.evaluate("(names) => names.map(colour)", names.split())

    assert len(set(colours) - {""}) == len(colours)


def test_repairs_of_logs_are_listed(browser, tmp_path: Path) -> None:
    repair = {"t_ms": 1_500, "node": "n2", "term": 3, "kind": "truncated", "first": 7, "count": 2}

    with opened(browser, tmp_path, recorded([], events=[repair])) as tab:
        assert "n2 repairs its log" in tab.locator("#repairs li:visible").inner_text()


def test_expectations_and_output_are_shown_as_text(browser, tmp_path: Path) -> None:
    markup = "<b>bold</b>"
    missed = Expectation(markup, "1", "2", met=False)

    with opened(browser, tmp_path, recorded([], expectations=[missed], output=markup)) as tab:
        assert markup in tab.inner_text("#verdict.violated")
        assert tab.inner_text("#expectations .missed").split() == [markup, "1", "2", "missed"]
        assert tab.inner_text("#output") == markup


def test_skipped_steps_are_listed_with_their_reasons(browser, tmp_path: Path) -> None:
    skipped = "remove n3: skipped, the run ended before its turn"

    with opened(browser, tmp_path, recorded([], skipped=[skipped])) as tab:
        assert tab.inner_text("#skipped") == skipped


@pytest.mark.parametrize("width", [1400, 390])
def test_a_lesson_shows_the_logs_and_explains_its_terms(
    browser, tmp_path: Path, width: int
) -> None:
    lesson = BY_NAME["figure-8"]

    with opened(browser, tmp_path, run_lesson(lesson, lesson.rule), width) as tab:
        assert tab.inner_text("#summary") == lesson.rule.summary
        assert "Linearizable: " in tab.inner_text("header .terms")
        assert "contradict each other" in tab.inner_text("#legend")
        wrong = tab.locator("#steps > .wrong").first
        assert wrong.locator(".entry", has_text="x=2").count() == 3
        assert wrong.locator(".entry.committed", has_text="x=2").count() == 1


def test_long_lists_are_folded_to_their_worst_rows(browser, tmp_path: Path) -> None:
    gaps = [*(Gap(at_ms, at_ms + 5) for at_ms in range(1_000, 2_000, 20)), Gap(2_100, 2_900)]
    faults = [Fault(gap.from_ms, gap.to_ms, "kill n1") for gap in gaps]

    with opened(browser, tmp_path, recorded([], gaps=gaps, faults=faults), 390) as tab:
        for name in ("gaps", "faults"):
            rows = tab.locator(f"#{name} li:visible")
            assert rows.count() == 10
            assert "for 800 ms" in rows.last.inner_text()
            tab.locator(f"section:has(#{name})").get_by_text("Show all 51").click()
            assert rows.count() == 51


@pytest.mark.parametrize(("ms", "more"), [(100, []), (101, ["1 s"])])
def test_the_latencies_have_a_scale(browser, tmp_path: Path, ms: int, more: list[str]) -> None:
    write = op("a", "set v", 1_100, 1_100 + ms)

    with opened(browser, tmp_path, recorded([write]), 390) as tab:
        labels = tab.evaluate("drawn.filter((one) => one.x > 6 && one.x + one.width < GUTTER)")

    upwards = {one["text"]: None for one in sorted(labels, key=lambda one: -one["y"])}
    assert list(upwards) == ["0.1 ms", "1 ms", "10 ms", "100 ms", *more]
