"""Makes the pictures of the documentation from a real run. It needs tests/browser/install.sh.

.venv/bin/python docs/pictures/make.py
"""

import json
import shutil
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

from playwright.sync_api import Browser, Page, sync_playwright

from raftcache.client import Client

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
PATIENCE_MS = 300_000
STOP_AT_VOTE = """async () => {
    // Step the clock of the page by hand, because a busy browser skips the moment.
    let now = performance.now();
    performance.now = () => now;
    const step = (ms) => { now += ms; return new Promise(requestAnimationFrame); };
    const isSent = () => [...document.querySelectorAll(".message.answer:not([visibility]) text")]
        .some((text) => text.textContent === "you have my vote");
    [...document.querySelectorAll("#feed button")]
        .find((button) => button.textContent === "Replay slowly").click();
    do await step(100); while (!isSent());
    while (isSent()) await step(-5);
    const ring = document.querySelector("#ring");
    let took = 0;
    for (; ring.textContent.includes("1 of 2 votes"); took += 5) await step(5);
    await step(-took / 2);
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


def write_keys(endpoints: list[str], end: threading.Event) -> None:
    """Write keys until the end, so that there is something to see."""
    with Client(endpoints) as cache:
        number = 0
        while not end.wait(0.02):
            number += 1
            cache.set(f"order/{number % 40}", f"item {number}")


def open_page(browser: Browser, address: str, scheme: str) -> Page:
    """Open a page in a colour scheme."""
    page = browser.new_context(viewport=SIZE, color_scheme=scheme).new_page()
    page.set_default_timeout(PATIENCE_MS)
    page.goto(address)
    return page


def picture_failover(browser: Browser, folder: Path) -> None:
    """Kill the leader on the live page, and stop the replay while votes are on their way."""
    started = run(folder, "up")
    end = threading.Event()
    load = threading.Thread(target=write_keys, args=(started["endpoints"], end))
    load.start()
    try:
        page = open_page(browser, str(started["page"]), "light")
        page.locator("#summary", has_text="leads in term").wait_for()
        page.get_by_role("button", name="Kill the leader").click()
        page.locator("#feed .election", has_text="has ended").first.wait_for()
        page.evaluate(STOP_AT_VOTE)
        page.evaluate("scrollTo(0, 0)")
        page.screenshot(path=HERE / "live-page.png")
        page.emulate_media(color_scheme="dark")
        page.screenshot(path=HERE / "live-page-dark.png")
    finally:
        end.set()
        load.join()
        run(folder, "down")


def picture_report(browser: Browser, folder: Path) -> None:
    """Run a scenario of faults, and open its report."""
    (folder / "scenario.yaml").write_text(SCENARIO)
    run(folder, "chaos", "run", "scenario.yaml", "--seed", "1")
    [report] = (folder / "runs").glob("*/report.html")
    page = open_page(browser, report.as_uri(), "light")
    page.screenshot(path=HERE / "report.png")


def main() -> None:
    """Make all pictures."""
    chromium = shutil.which("chromium")
    if chromium is None:
        sys.exit("Chromium is not installed: run `sh tests/browser/install.sh`")
    with tempfile.TemporaryDirectory() as name, sync_playwright() as playwright:
        folder = Path(name)
        (folder / "cluster.yaml").write_text(YAML)
        browser = playwright.chromium.launch(executable_path=chromium)
        picture_failover(browser, folder)
        picture_report(browser, folder)
        browser.close()


if __name__ == "__main__":
    main()
