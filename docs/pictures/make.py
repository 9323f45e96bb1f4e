"""Makes the pictures of the documentation from a real run.

tests/install.sh system python
python3 -m pip --python .venv/bin/python install --requirement docs/pictures/requirements.txt
.venv/bin/python docs/pictures/make.py
"""

import io
import json
import shutil
import subprocess
import sys
import tempfile
import time
from itertools import pairwise
from pathlib import Path

from PIL import Image
from playwright.sync_api import Browser, Page, sync_playwright

HERE = Path(__file__).resolve().parent
CLUSTER = HERE.parents[1] / "bin/cluster"
YAML = """\
cluster: demo
base_port: auto
gateway: {http: auto}
chaos: {enabled: true}
"""
SCENARIO = """\
name: failover
duration: 10s
load: {clients: 4, rate: 300/s}
steps:
  - {at: 2s, kill: leader, for: 2s}
  - {at: 7s, pause: leader, for: 1s}
"""
SIZE = {"width": 1280, "height": 945}
FILM_SIZE = {"width": 480, "height": 900}
FILM_SCALE = 1.5
FILM_PARTS = ("#ring", "#caption", "#proof .tile:nth-child(-n + 2)")
"""The nodes, what happens to them, and the counts of acknowledged and lost writes."""
FILM_MARGIN = 12
FRAME_SECONDS = 0.1
ANIMATION_BYTES_MAX = 1_000_000
PATIENCE_MS = 300_000
EDGES = """(selector) => {
    const boxes = [...document.querySelectorAll(selector)]
        .map((part) => part.getBoundingClientRect());
    return [boxes[0].left, boxes[0].top, boxes.at(-1).right, boxes.at(-1).bottom];
}"""
STOP_AT_VOTE = """async () => {
    // Step the clock of the page by hand, because a busy browser skips the moment.
    let now = performance.now();
    performance.now = () => now;
    const step = (ms) => { now += ms; return new Promise(requestAnimationFrame); };
    const isSent = () => [...document.querySelectorAll("#ring .label")]
        .some((text) => text.textContent === "you have my vote");
    [...document.querySelectorAll("#feed button")]
        .find((button) => button.textContent === "Replay slowly").click();
    for (let n = 0; n < 400 && !isSent(); n += 1) await step(100);
    await step(150);
    document.querySelector("#play").click();
    await step(0);
}"""


def run(folder: Path, *arguments: str) -> dict[str, object]:
    """Run a command of the cluster in this folder; return its document."""
    done = subprocess.run(
        [str(CLUSTER), "--json", *arguments],
        cwd=folder,
        stdout=subprocess.PIPE,
        check=True,
    )
    found: dict[str, object] = json.loads(done.stdout)
    return found


class Film:
    """Screenshots of parts of a page, each with the time at which it was taken."""

    def __init__(self, page: Page) -> None:
        self._page = page
        self._shots: list[tuple[float, bytes]] = []
        self._boxes = [page.evaluate(EDGES, part) for part in FILM_PARTS]

    def record(self, seconds: float, after: str = "body") -> None:
        """Take screenshots until this many seconds after an element has appeared."""
        while not self._page.locator(after).count():
            self._shoot()
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self._shoot()

    def _shoot(self) -> None:
        began = time.monotonic()
        self._shots.append((began, self._page.screenshot()))
        time.sleep(max(0, began + FRAME_SECONDS - time.monotonic()))

    def _cut(self, shot: bytes) -> Image.Image:
        """Return the parts of a screenshot, one below the other."""
        whole = Image.open(io.BytesIO(shot)).convert("RGB")
        parts = [whole.crop([round(FILM_SCALE * edge) for edge in box]) for box in self._boxes]
        width = max(part.width for part in parts) + 2 * FILM_MARGIN
        height = sum(part.height + FILM_MARGIN for part in parts)
        frame = Image.new("RGB", (width, height), "white")
        top = 0
        for part in parts:
            frame.paste(part, ((width - part.width) // 2, top))
            top += part.height + FILM_MARGIN
        return frame

    def save(self, path: Path) -> None:
        """Write an animation at the real speed. With one palette, only changes take space."""
        frames = [self._cut(shot) for _, shot in self._shots]
        width, height = frames[0].size
        sample = Image.new("RGB", (width, height * len(frames[::5])))
        for number, frame in enumerate(frames[::5]):
            sample.paste(frame, (0, number * height))
        palette = palette_of(sample)
        first, *rest = (
            frame.quantize(palette=palette, dither=Image.Dither.NONE) for frame in frames
        )
        lengths = [round(1_000 * (b[0] - a[0])) for a, b in pairwise(self._shots)]
        first.save(path, save_all=True, append_images=rest, duration=[*lengths, 1_500], loop=0)
        if path.stat().st_size >= ANIMATION_BYTES_MAX:
            sys.exit(f"{path} has {path.stat().st_size:,} bytes: record fewer seconds")


def palette_of(picture: Image.Image) -> Image.Image:
    """Return a palette with the exact colours of large areas, and others for letters and signs."""
    frequent = sorted(picture.getcolors(2**24), reverse=True)[:64]
    others = picture.quantize(128, Image.Quantize.MAXCOVERAGE).getpalette()
    palette = Image.new("P", (1, 1))
    palette.putpalette([part for _, colour in frequent for part in colour] + others)
    return palette


def open_page(browser: Browser, address: str, size: dict[str, int], scale: float = 1) -> Page:
    """Open a page in a window of this size."""
    page = browser.new_context(viewport=size, device_scale_factor=scale).new_page()
    page.set_default_timeout(PATIENCE_MS)
    page.goto(address)
    return page


def picture_failover(browser: Browser, folder: Path) -> None:
    """Film a failover under writes. Then stop its replay while a vote is on its way."""
    try:
        page = open_page(browser, str(run(folder, "up")["page"]), FILM_SIZE, FILM_SCALE)
        page.locator('#verdict[data-verdict="ok"]').wait_for()
        page.get_by_label("Send writes").check()
        page.get_by_text("read back. Keys").wait_for()
        film = Film(page)
        film.record(3)
        page.get_by_role("button", name="Kill the leader").click()
        film.record(3.5, after='#feed [data-what="down"]')
        page.get_by_role("button", name="Repair everything").click()
        film.record(2, after='#verdict[data-verdict="ok"]')
        page.get_by_label("Send writes").uncheck()
        page.set_viewport_size({"width": 1440, "height": 820})
        page.get_by_text("The keys are deleted").wait_for()
        page.evaluate(STOP_AT_VOTE)
        page.screenshot(path=HERE / "live-page.png", scale="css")
        page.emulate_media(color_scheme="dark")
        page.screenshot(path=HERE / "live-page-dark.png", scale="css")
        page.close()
    finally:
        run(folder, "down")
    film.save(HERE / "failover.gif")


def picture_report(browser: Browser, folder: Path) -> None:
    """Run a scenario of faults, and open its report."""
    (folder / "scenario.yaml").write_text(SCENARIO)
    run(folder, "chaos", "run", "scenario.yaml", "--seed", "1")
    [report] = (folder / "runs").glob("*/report.html")
    page = open_page(browser, report.as_uri(), SIZE)
    page.screenshot(path=HERE / "report.png")


def main() -> None:
    """Make all pictures."""
    chromium = shutil.which("chromium")
    if chromium is None:
        sys.exit("Chromium is not installed: run `tests/install.sh system python`")
    with tempfile.TemporaryDirectory() as name, sync_playwright() as playwright:
        folder = Path(name)
        (folder / "cluster.yaml").write_text(YAML)
        browser = playwright.chromium.launch(executable_path=chromium)
        picture_failover(browser, folder)
        picture_report(browser, folder)
        browser.close()


if __name__ == "__main__":
    main()
