"""The live page follows `chaos play`, on a cluster with authentication."""

import json
import subprocess

import pytest
import yaml

from tests.support.paths import ROOT
from tests.support.shell import cluster_in
from tests.support.waiting import BOUND_S

from .page import SEEK, LivePage

pytestmark = pytest.mark.processes

YAML = """\
base_port: auto
nodes: 3
authentication: true
gateway: {http: auto}
chaos: {enabled: true}
"""
TOUR = ROOT / "orchestrator/verification/chaos/scenarios/tour.yaml"
PROJECTOR = {"width": 1280, "height": 720}
PHONE = {"width": 390, "height": 844}
OBSERVED = [
    ("degraded", "#feed", "was killed"),
    ("ok", "#feed", "runs again"),
    ("degraded", "#feed", "The failover took"),
    ("ok", "#scenario-next", "isolate"),
    ("degraded", "#ring", "cut off, term"),
    ("ok", "#feed", "healed"),
    ("no quorum", "#ring", "killed"),
    ("ok", "#feed", "outage"),
]
"""After each step of the tour: the verdict, and an element with its text."""


@pytest.fixture(scope="module")
def own_shell(browser, tmp_path_factory):
    """A cluster for these tests only, because the end of a play stays on its page."""
    with cluster_in(tmp_path_factory.mktemp("play"), YAML) as shell:
        yield shell


@pytest.fixture
def page(browser, own_shell):
    with LivePage(browser, own_shell.document("up")["page"], viewport=PROJECTOR) as page:
        yield page


def playing(shell, *arguments):
    return shell.running("chaos", "play", "--step", *arguments, stdin=subprocess.PIPE)


def press_enter(page, play):
    page.see("#scenario-note", "waits for Enter")
    print(file=play.stdin, flush=True)


def visible_layout(page):
    """Return the places of the banner and the picture. Neither may need scrolling."""
    banner, ring, time_bar = (
        page.tab.locator(name).bounding_box() for name in ("#scenario", "#ring", "#time")
    )
    assert banner["y"] >= 0
    assert ring["y"] + ring["height"] <= time_bar["y"]
    assert page.tab.eval_on_selector("#scenario-text", "(p) => p.scrollHeight <= p.clientHeight")
    assert page.tab.evaluate("document.documentElement.scrollWidth <= innerWidth")
    return banner, ring


def test_the_page_follows_the_tour(page, own_shell, tmp_path):
    tour = yaml.safe_load(TOUR.read_text())

    with playing(own_shell, "tour") as play:
        page.see("#scenario-caption", tour["about"])
        layout = visible_layout(page)
        for step, (verdict, selector, text) in zip(tour["steps"], OBSERVED, strict=True):
            press_enter(page, play)
            # The verdict replaces the last caption without waiting for Enter.
            page.find("#scenario", step["say"]).or_(page.find("#scenario", "Passed.")).wait_for()
            page.verdict(verdict)
            page.see(selector, text)
            if "isolate" in step or step.get("kill") == "followers":
                page.see("#ring .role", "pre-vote")
                page.see("#scenario-caption", "steps down")
            assert visible_layout(page) == layout
        output = play.communicate("\n", timeout=BOUND_S)

    assert play.returncode == 0, output
    page.see("#scenario.good", "Passed. No acknowledged write was lost")
    assert visible_layout(page) == layout
    assert "crashed" not in page.text("#feed")

    with page.tab.expect_download() as saving:
        page.button("Save this recording").click()
    saving.value.save_as(tmp_path / "saved.jsonl")
    [events] = own_shell.folder.glob("runs/*-tour/events.jsonl")
    for file, first, last in (
        (tmp_path / "saved.jsonl", ("#connection", "a recorded run"), "Passed."),
        (events, ("#scenario-name", "scenario"), tour["steps"][-1]["say"]),
    ):
        page.tab.set_input_files("#open", file)
        page.see(*first)
        page.tab.evaluate(SEEK, 1)
        page.see("#scenario-text", last)


def test_a_caption_outlasts_the_gateway_and_a_killed_play_names_its_repair(
    browser, page, own_shell
):
    caption = "<img src=x onerror=alert(1)> <b>&amp;</b> ".ljust(200, "x")
    steps = [{"at": "1s", "kill": "one-follower", "say": caption}, {"at": "2s", "start": "down"}]
    scenario = {"name": "own", "duration": "3s", "cluster": {"nodes": 3}, "steps": steps}
    (own_shell.folder / "own.yaml").write_text(json.dumps(scenario))

    with playing(own_shell, "own.yaml", "--no-load") as play:
        press_enter(page, play)
        page.see("#scenario-next", "start")  # Until the first step, its caption is only announced.
        page.see("#scenario-caption", caption)
        visible_layout(page)

        own_shell.document("kill", "gateway")
        page.see("#scenario-note", "not up to date")
        assert page.text("#scenario-caption") == caption
        own_shell.document("start", "gateway")
        page.see("#scenario-note", "waits for Enter")
        page.errors.clear()  # the browser reports the requests that failed

        with LivePage(browser, page.address, viewport=PHONE) as late:
            late.see("#scenario-note", "waits for Enter")
            late.see("#ring", "killed")
            assert late.text("#scenario") == page.text("#scenario")
            visible_layout(late)

    page.see("#scenario.bad", "chaos repair")
    own_shell.document("chaos", "repair")
    page.see("#scenario.warn", "No verdict.")
    page.button("Hide").click()
    page.tab.locator("#scenario").wait_for(state="hidden")


@pytest.mark.parametrize(
    ("step", "code", "tone", "text"),
    [
        ("run: exit 3", 1, "bad", "Failed."),
        ("start: down", 2, "warn", "Undecided. No fault was injected"),
    ],
)
def test_the_banner_of_a_play_that_has_not_passed(page, own_shell, step, code, tone, text):
    (own_shell.folder / "own.yaml").write_text(f"duration: 1s\nsteps: [{{at: 0s, {step}}}]")

    own_shell.document("chaos", "play", "own.yaml", "--no-load", code=code)

    page.see(f"#scenario.{tone}", text)
    assert "exit 3" not in page.text("#scenario"), "a command may have secrets"
