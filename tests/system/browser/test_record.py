"""The record of a demo is complete and true: in the logs, on the page, and in recordings."""

import json
import threading
from pathlib import Path

import pytest

from tests.support.shell import Shell, cluster_in
from tests.support.waiting import wait_until

from .conftest import YAML
from .page import SEEK, LivePage
from .recordings import names_of, write_recording

pytestmark = pytest.mark.processes

DEMO = {
    "stop n3": "n3 was stopped by a command",
    "start": "n3 was started again",
    "isolate n1": "n1 is cut off from n2 and n3",
    "heal": "all links are healed",
    "pause n2": "n2 was paused by a command",
    "resume": "n2 was resumed by a command",
    "disk n3 --full": "n3 has a disk fault: full",
    "heal n3": "n3 has a healthy disk again",
    "kill leader": "was killed by a command",
}
"""Commands, and the line of each."""


def listed(page: LivePage) -> list[str]:
    return page.tab.locator("#feed > li > p").all_inner_texts()


def open_file(page: LivePage, path: Path) -> None:
    page.tab.set_input_files("#open", path)
    page.see("#connection", "a recorded run")


def test_what_happened_without_a_page_is_logged_listed_and_saved(browser, tmp_path):
    with cluster_in(tmp_path, YAML) as shell:
        *_, failover = [shell.document(*command.split()) for command in DEMO]
        logs = shell("logs", "-n", "1000")[1]
        assert [line for line in DEMO.values() if line not in logs] == []
        # After a split vote, a term between these two has no leader.
        terms = failover["term"], shell.document("transfer")["term"]
        with LivePage(browser, shell.document("up")["page"]) as page:
            for line in (*DEMO.values(), *(f"leads in term {term}," for term in terms)):
                page.see("#feed > li", line)
            before = listed(page)
            assert not page.button("Replay slowly").count(), "their steps were not recorded"
            with page.tab.expect_download() as download:
                page.button("Save this recording").click()

            open_file(page, download.value.path())

            wait_until(lambda: set(listed(page)) >= set(before), "the recording lists the same")
        shell.document("isolate", "n1")
        shell.document("down")
        assert shell("logs", "n2", "-n", "1000")[1].count("all links are healed") == 2


def test_the_command_records_a_killed_follower_and_only_a_real_outage(
    page: LivePage, shell: Shell, tmp_path: Path
) -> None:
    printed: list[str] = []

    def kill(name: str) -> None:
        shell.document("kill", name)
        wait_until(lambda: any(f"{name} was killed" in line for line in printed), "the kill")

    def show() -> None:
        (path := tmp_path / f"{len(printed)}.jsonl").write_text("".join(printed))
        open_file(page, path)

    first, second = set(names_of(3)) - {page.leader()}
    with shell.running("events", "-f", "--all", "--json") as command:
        threading.Thread(target=printed.extend, args=(command.stdout,), daemon=True).start()
        wait_until(lambda: any('"kind": "health"' in line for line in printed), "a verdict")
        kill(first)
        events = [json.loads(line) for line in printed]
        assert all({"node", "term"} <= event.keys() for event in events)
        assert not [event for event in events if event["kind"] == "health" and event["writes"]]
        show()
        page.see("#feed > li", f"{first} was killed")
        page.see("#verdict-word", "Degraded")
        kill(second)
        show()
        page.see("#verdict-word", "Outage")
    shell.document("start")


def test_a_recording_that_names_no_leader_shows_no_outage(page: LivePage, tmp_path: Path) -> None:
    """This is what `events --all --json` of 1.1.0 prints for a healthy cluster."""
    commit = {"schema": 1, "kind": "commit", "term": 1, "index": 5}
    events = [{**commit, "t_ms": t, "node": name} for t in (1, 900) for name in names_of(3)]
    (path := tmp_path / "old.jsonl").write_text("\n".join(map(json.dumps, events)))

    open_file(page, path)

    page.see("#summary", "does not tell who leads")
    assert (page.text("#verdict-word"), page.text("#problems")) == ("Unknown", "")


def test_a_cut_recording_opens_at_its_end_and_plays_from_its_start(
    page: LivePage, tmp_path: Path
) -> None:
    path = write_recording(tmp_path / "cut.jsonl", names_of(3))
    path.write_text(path.read_text()[:-9])

    open_file(page, path)

    page.see("#connection", "incomplete last line")
    page.see("#feed > li", "n1 is cut off from n2 and n3")
    page.button("Play").click()
    page.verdict("ok")
    page.tab.evaluate(SEEK, 0)
    page.button("Next event").click()
    page.see("#feed > li", "n1 is cut off from n2 and n3")


def test_next_event_moves_through_the_steps_of_a_replay(page: LivePage, shell: Shell) -> None:
    term = shell.document("transfer")["term"]
    election = page.see("#feed .election", f"leads in term {term}")
    election.get_by_role("button", name="Replay slowly").click()
    page.button("Pause").click()
    for _ in range(9):
        if not page.text("#caption"):
            break
        page.button("Previous event").click()
        page.tab.evaluate("new Promise(requestAnimationFrame)")

    captions = []
    while not any("leads in term" in caption for caption in captions):
        before = page.text("#caption")
        page.button("Next event").click()
        wait_until(lambda before=before: page.text("#caption") != before, "the next step")
        captions.append(page.text("#caption.step"))

    assert any("votes for" in caption for caption in captions)
