"""The page at several widths, with small and large clusters: what is visible, and where."""

import json
import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.shell import Shell

from .page import COVERED, SEEK, LivePage
from .recordings import PLAY, SCENE_MS, SCENES, names_of, write_recording

pytestmark = pytest.mark.processes

WINDOWS = [(1440, 900), (820, 1100), (390, 844)]
VERDICTS = {"healthy": "ok", "partitioned": "degraded", "leaderless": "no leader"}
PARTS = "#verdict, #tabs, #controls, #ring, #selection, #entries, #history, #time, #track, figure"
BOXES = """(selector) => [...document.querySelectorAll(selector)].map((part) => {
    const { left, top, right, bottom } = part.getBoundingClientRect();
    return [left, top, right, bottom];
})"""
COLLISIONS = """() => {
    const box = (part) => part.getBoundingClientRect();
    const ring = box(document.querySelector("#ring"));
    const texts = [...document.querySelectorAll("#ring text")].filter((text) => text.textContent);
    const discs = [...document.querySelectorAll("#ring .disc")];
    const dots = [...document.querySelectorAll("#ring .dot")]
        .filter((dot) => dot.checkVisibility({ opacityProperty: true }));
    const meet = (a, b) =>
        a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom;
    const within = (a, b) =>
        a.left >= b.left && a.right <= b.right && a.top >= b.top && a.bottom <= b.bottom;
    const covers = (a, disc) => {
        const r = disc.width / 2, x = disc.left + r, y = disc.top + r;
        const dx = Math.max(a.left - x, 0, x - a.right), dy = Math.max(a.top - y, 0, y - a.bottom);
        return Math.hypot(dx, dy) < r;
    };
    const found = [];
    texts.forEach((text, n) => {
        const own = text.parentNode.querySelector(":scope > .disc");
        const report = (what) => found.push(`${text.textContent}: ${what}`);
        if (!within(box(text), own ? box(own) : ring)) report("does not fit");
        if (discs.some((disc) => disc !== own && covers(box(text), box(disc)))) report("on a node");
        const isNote = text.matches(".note");
        if (isNote && dots.some((dot) => covers(box(text), box(dot)))) report("on a message");
        for (const other of texts.slice(n + 1)) {
            if (meet(box(text), box(other))) report(`on ${other.textContent}`);
        }
    });
    if (!discs.every((disc) => within(box(disc), ring))) found.push("a node is outside");
    if (document.documentElement.scrollWidth > innerWidth) found.push("the page is too wide");
    return found;
}"""
CONTRASTS = """(pairs) => {
    const probe = document.body.appendChild(document.createElement("i"));
    const luminance = (name) => {
        probe.style.color = `var(--${name})`;
        const [r, g, b] = getComputedStyle(probe).color.match(/\\d+/g).map((part) => part / 255)
            .map((part) => (part <= 0.04045 ? part / 12.92 : ((part + 0.055) / 1.055) ** 2.4));
        return 0.2126 * r + 0.7152 * g + 0.0722 * b + 0.05;
    };
    return pairs.map((pair) => pair.map(luminance)).map(([a, b]) => Math.max(a / b, b / a));
}"""


HUES = """(names) => {
    const probe = document.body.appendChild(document.createElement("i"));
    return names.map((name) => {
        probe.style.color = `var(--${name})`;
        const [r, g, b] = getComputedStyle(probe).color.match(/\\d+/g).map(Number);
        return (Math.atan2(Math.sqrt(3) * (g - b), 2 * r - g - b) * 180) / Math.PI;
    });
}"""
"""Returns angles on the colour wheel: 0 is red, and 60 is yellow."""


@pytest.fixture(scope="module")
def viewer(browser, shell: Shell) -> Iterator[LivePage]:
    with LivePage(browser, shell.document("up")["page"], reduced_motion="reduce") as page:
        yield page


def show(page: LivePage, folder: Path, names: list[str], play: dict | None = None) -> None:
    cluster = uuid.uuid4().hex[:6]
    page.tab.set_input_files("#open", write_recording(folder / f"{cluster}.jsonl", names, play))
    page.see("#name", cluster)


def seek(page: LivePage, scene: str) -> None:
    """Show a moment of a scene in which messages are on their way."""
    page.tab.evaluate(SEEK, (SCENES.index(scene) * SCENE_MS + 3_200) / (len(SCENES) * SCENE_MS))
    if scene in VERDICTS:
        page.verdict(VERDICTS[scene])


@pytest.mark.parametrize(
    "names",
    [*map(names_of, (3, 9, 16, 25)), names_of(7, "cache-in-frankfurt-{}")],
    ids=len,
)
def test_labels_never_overlap_and_no_part_moves(
    viewer: LivePage, tmp_path: Path, names: list[str]
) -> None:
    show(viewer, tmp_path, names)
    for width, height in WINDOWS:
        viewer.tab.set_viewport_size({"width": width, "height": height})
        places = []
        for scene in SCENES:
            seek(viewer, scene)

            assert viewer.tab.evaluate(COLLISIONS) == [], (width, scene)
            places.append(viewer.tab.evaluate(BOXES, PARTS))

        assert all(one == places[0] for one in places), width


@pytest.mark.parametrize("play", [PLAY, None], ids=["in a play", "outside a play"])
@pytest.mark.parametrize("size", [5, 7, 9])
def test_a_laptop_and_a_phone_show_every_role(
    viewer: LivePage, tmp_path: Path, size: int, play: dict | None
) -> None:
    show(viewer, tmp_path, names_of(size), play)
    for width, height in ((1280, 720), (390, 844)):
        viewer.tab.set_viewport_size({"width": width, "height": height})

        seek(viewer, "healthy")

        roles = viewer.tab.locator("#ring .role").all_text_contents()
        assert sorted(roles) == [*["follower"] * (size - 1), "leader"], width
        assert "term 7" in viewer.tab.locator("#ring .note").all_text_contents(), width
        assert viewer.tab.evaluate(COLLISIONS) == [], width


@pytest.mark.parametrize("size", [5, 9])
def test_a_phone_shows_a_caption_with_the_parts_that_it_mentions(
    viewer: LivePage, tmp_path: Path, size: int
) -> None:
    viewer.tab.set_viewport_size({"width": 390, "height": 844})
    show(viewer, tmp_path, names_of(size), PLAY)
    seek(viewer, "healthy")

    for scroll, parts in (
        ("document.querySelector('#traffic').scrollIntoView()", "#traffic"),
        ("scrollTo(0, 0)", "#ring, #log"),
    ):
        viewer.tab.evaluate(scroll)

        banner, *shown, time = viewer.tab.evaluate(BOXES, f"#scenario, {parts}, #time")
        assert banner[1] >= 0
        assert all(banner[3] <= top < bottom <= time[1] for _, top, _, bottom in shown), parts
    assert viewer.text("#more-logs") == ""
    assert viewer.tab.evaluate(COVERED) == []


@pytest.mark.parametrize(("width", "height"), [(1280, 720), (390, 844), (375, 667)])
def test_the_first_screen_of_a_play_says_what_becomes_of_writes(
    viewer: LivePage, tmp_path: Path, width: int, height: int
) -> None:
    play = {**PLAY, "caption": "All disks are full."}
    path = write_recording(tmp_path / f"w{width}.jsonl", names_of(3), play)
    load = {"t_ms": 3_100, "kind": "load", "nodes": {}, "writes": 9, "write_ms": 75, "refused": 60}
    path.write_text(f"{path.read_text()}{json.dumps(load)}\n")
    viewer.tab.set_viewport_size({"width": width, "height": height})
    viewer.tab.set_input_files("#open", path)
    viewer.see("#name", path.stem)

    seek(viewer, "healthy")
    viewer.tab.evaluate("scrollTo(0, 0)")

    labels = viewer.tab.locator("#ring .label").all_text_contents()
    assert {"9 writes/s", "≈ 75 ms each", "60 refused/s"} <= set(labels)
    *shown, time = viewer.tab.evaluate(BOXES, "#ring, #caption, #time")
    assert all(0 <= top < bottom <= time[1] for _, top, _, bottom in shown)
    assert viewer.tab.evaluate(COLLISIONS) == []


def test_a_stop_of_writes_is_shown_as_an_outage(viewer: LivePage, tmp_path: Path) -> None:
    """With long election timeouts, a disk stalls before its node raises an alarm."""
    path = write_recording(tmp_path / "stalled.jsonl", names_of(3))
    events = [json.loads(line) for line in path.read_text().splitlines()]
    for event in events:
        if event.get("verdict") == "ok":
            event.update(writes="wait", problems=["writes wait: too few nodes can store writes"])
    path.write_text("".join(f"{json.dumps(event)}\n" for event in events))
    viewer.tab.set_input_files("#open", path)
    viewer.see("#name", path.stem)

    seek(viewer, "healthy")

    assert viewer.text("#verdict-word") == "Outage"
    assert viewer.tab.get_attribute("#verdict", "class") == "bad"


def test_a_short_phone_shows_the_logs_if_the_caption_mentions_them(
    viewer: LivePage, tmp_path: Path
) -> None:
    viewer.tab.set_viewport_size({"width": 375, "height": 667})
    show(viewer, tmp_path, names_of(3), {**PLAY, "caption": "Watch its log: it commits nothing."})
    seek(viewer, "healthy")
    viewer.tab.evaluate("scrollTo(0, 0)")

    banner, log, time = viewer.tab.evaluate(BOXES, "#scenario, #log, #time")
    assert banner[3] <= log[1] < log[3] <= time[1]


def test_parts_of_the_page_do_not_overlap_in_narrow_layouts(
    viewer: LivePage, tmp_path: Path
) -> None:
    show(viewer, tmp_path, names_of(9))
    for width in (360, 760, 1200):
        viewer.tab.set_viewport_size({"width": width, "height": 800})
        seek(viewer, "partitioned")
        for name in ("Nodes", "Cache", "Queues", "Data", "Locks", "Logs", "Cluster"):
            viewer.open_tab(name)

            assert viewer.tab.evaluate(COVERED) == [], (width, name)


def test_all_badges_fit_beside_the_verdict_on_a_phone(viewer: LivePage) -> None:
    viewer.tab.set_viewport_size({"width": 360, "height": 800})
    with_all_badges = f"""() => {{
        for (const badge of document.querySelectorAll("#badges > *")) {{
            Object.assign(badge, {{ hidden: false, textContent: "12 failed jobs" }});
        }}
        return ({COVERED})();
    }}"""

    assert viewer.tab.evaluate(with_all_badges) == []


def test_cluster_and_all_controls_are_visible_at_1440_by_900(
    viewer: LivePage, tmp_path: Path
) -> None:
    viewer.tab.set_viewport_size({"width": 1440, "height": 900})
    show(viewer, tmp_path, names_of(25))
    before = viewer.tab.evaluate(BOXES, PARTS)

    viewer.node("n25").click()

    viewer.see("#selection-title", "Node n25")
    [[_, time_top, _, time_bottom]] = viewer.tab.evaluate(BOXES, "#time")
    shown = viewer.tab.evaluate(BOXES, "#verdict, #ring, #controls button, #actions button, #feed")
    assert time_bottom == 900
    assert all(0 <= top < bottom <= time_top for _, top, _, bottom in shown)
    assert viewer.tab.evaluate(BOXES, PARTS) == before


def test_traffic_latency_and_the_logs_of_nine_nodes_fit_a_laptop(
    viewer: LivePage, tmp_path: Path
) -> None:
    viewer.tab.set_viewport_size({"width": 1366, "height": 768})
    show(viewer, tmp_path, names_of(9))
    viewer.choose()

    seek(viewer, "leaderless")

    heights = [
        bottom - top for _, top, _, bottom in viewer.tab.evaluate(BOXES, "#entries, #selection")
    ]
    assert heights[0] > heights[1]
    *shown, time = viewer.tab.evaluate(BOXES, "#traffic figure, #ring, #controls, #time")
    assert [0 <= top < bottom <= time[1] for _, top, _, bottom in shown] == [True] * 4
    for part in viewer.tab.locator(":is(#entries, #selection) .scroll").all():
        assert part.evaluate("(part) => part.scrollHeight <= part.clientHeight")
    assert viewer.tab.locator("#ring .message.pre-vote").count() > 0
    assert "leader copies" not in viewer.text("#caption")


def test_a_phone_shows_the_lost_writes_with_the_picture(viewer: LivePage, tmp_path: Path) -> None:
    show(viewer, tmp_path, names_of(3))
    viewer.tab.set_viewport_size({"width": 390, "height": 844})
    viewer.tab.evaluate("scrollTo(0, 0)")

    *shown, time = viewer.tab.evaluate(BOXES, '#ring, [data-counter="lost"], #time')

    assert [0 <= top < bottom <= time[1] for _, top, _, bottom in shown] == [True, True]


def test_a_phone_shows_every_field_of_a_node(viewer: LivePage, tmp_path: Path) -> None:
    viewer.tab.set_viewport_size({"width": 390, "height": 844})
    show(viewer, tmp_path, names_of(3))
    seek(viewer, "healthy")
    viewer.open_tab("Nodes")
    viewer.see("#nodes td.role", "follower")

    cells = viewer.tab.evaluate(BOXES, "#nodes td")
    lines = viewer.tab.locator("#nodes td span").evaluate_all(
        "(texts) => texts.map((text) => text.getClientRects().length)"
    )
    viewer.open_tab("Cluster")

    assert all(0 <= left < right <= 390 for left, _, right, _ in cells)
    assert set(lines) == {1}


def test_the_groups_of_a_partition_move_apart(viewer: LivePage, tmp_path: Path) -> None:
    viewer.tab.set_viewport_size({"width": 1440, "height": 900})
    show(viewer, tmp_path, names_of(9))

    seek(viewer, "partitioned")

    nodes = viewer.tab.evaluate(BOXES, "#ring .disc")
    assert max(right for _, _, right, _ in nodes[:4]) < min(left for left, _, _, _ in nodes[4:])


@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_texts_have_the_contrast_that_wcag_aa_asks_for(viewer: LivePage, scheme: str) -> None:
    tones = ("accent", "good", "warn", "bad")
    backs = ("back", "panel", "sunken", "idle-back", *(f"{tone}-back" for tone in tones))
    pairs = [(text, back) for text in ("text", "soft", *tones) for back in backs]
    pairs += [("on-accent", "accent"), ("on-accent", "bad")]
    viewer.tab.emulate_media(color_scheme=scheme)

    ratios = viewer.tab.evaluate(CONTRASTS, pairs)

    assert [pair for pair, ratio in zip(pairs, ratios, strict=True) if ratio < 4.5] == []


@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_no_term_has_the_colour_of_a_failure(viewer: LivePage, scheme: str) -> None:
    viewer.tab.emulate_media(color_scheme=scheme)

    hues = viewer.tab.evaluate(HUES, [f"term-{number}" for number in range(6)])

    assert [hue for hue in hues if abs(hue) < 60] == []
