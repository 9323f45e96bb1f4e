"""The live page in a browser, with a real cluster."""

import json
import os
import re
import signal
from pathlib import Path

import pytest

from raftcache import __version__
from tests.support.shell import Shell
from tests.support.waiting import wait_until

from .page import LivePage
from .recordings import names_of, write_recording

pytestmark = pytest.mark.processes

STOP_THE_CLOCK = """() => {
    let now = performance.now();
    performance.now = () => now;
    window.advance = (ms) => { now += ms; return new Promise(requestAnimationFrame); };
}"""
"""A busy browser draws too seldom to show every message."""
ADVANCE_UNTIL = """async (selector) => {
    for (let n = 0; n < 200 && !document.querySelector(selector); n += 1) await advance(200);
    return document.querySelector(selector) !== null;
}"""


def followers(page: LivePage) -> list[str]:
    leader = page.leader()
    return [name for name in ("n1", "n2", "n3") if name != leader]


def enabled_actions(page: LivePage) -> list[str]:
    return page.tab.locator(":is(#controls, #actions) button:enabled").all_text_contents()


@pytest.mark.feature("live page")
def test_a_killed_leader_is_replaced_and_the_election_explained(page: LivePage) -> None:
    page.verdict("ok")

    page.button("Kill the leader").click()

    page.finished()
    former = page.text("#command code").removeprefix("bin/cluster kill ")
    assert page.text("#command").startswith(f"Killed {former}.")
    page.node(former, "down").wait_for()
    page.verdict("degraded")
    page.see("#summary", "one more failure would stop writes")
    assert (
        "crashed"
        not in page.see('#feed .history[data-what="down"]', f"{former} was killed").inner_text()
    )
    page.see("#feed .election", f"{page.leader()} leads in term")
    page.see("#feed .election", "because")
    page.see("#feed .election", "The failover took")
    page.repair()


def test_the_report_of_an_action_ends_with_the_next_change(page: LivePage, shell: Shell) -> None:
    page.repair()
    page.see("#command", "Resumed and started all nodes")
    # The feed also has the events of earlier tests.
    page.tab.locator("#feed > *").evaluate_all("(all) => all.forEach((one) => one.dataset.old = 1)")

    shell("pause", followers(page)[0])

    page.see('#feed [data-what="paused"]:not([data-old])', "is paused")
    assert "Resumed" not in page.text("#command")
    page.repair()


def test_a_phone_shows_the_whole_banner_of_a_lost_quorum(page: LivePage, shell: Shell) -> None:
    window = page.tab.viewport_size
    page.tab.set_viewport_size({"width": 375, "height": 667})
    try:
        shell("kill", "followers")
        page.see("#summary", "1 of 3 nodes answer, 2 must agree")
        page.see("#next-command", "start")

        text = page.tab.locator("#verdict p")
        assert text.evaluate("(text) => text.scrollHeight - text.clientHeight") <= 1
        box, command = text.bounding_box(), page.tab.locator("#next-command").bounding_box()
        assert box["y"] + box["height"] <= command["y"]
    finally:
        page.tab.set_viewport_size(window)
        page.repair()


def test_a_partition_is_drawn_until_it_is_healed(page: LivePage) -> None:
    others = followers(page)
    [apart] = {"n1", "n2", "n3"} - set(others)

    page.press("partition", apart)

    page.node(apart, "cut off").wait_for()
    page.see("#ring .label", "no quorum")
    page.see("#ring .label", "has a quorum")
    page.see('#feed [data-what="cut"]', apart)
    assert page.text("#command code").startswith("bin/cluster partition ")
    page.repair()
    assert page.tab.locator("#ring .group").count() == 0


def test_links_can_be_made_slow_or_lossy(page: LivePage) -> None:
    for verb, label, nodes in [
        ("slow", "50 ms late", ("n1", "n2")),
        ("slow", "50 ms late", ("n1", "n3")),
        ("lossy", "20 % lost", ("n2", "n3")),
    ]:
        page.press(verb, *nodes)

        page.see("#ring .label", label)
        assert page.tab.locator("#ring .link.disturbed").count() == 1
        page.repair()


def test_a_fault_of_a_disk_is_shown_until_it_is_repaired(page: LivePage, shell: Shell) -> None:
    shell.document("disk", "n1", "--delay", "1ms")

    label = page.see("#ring .label", "disk: delay 1 ms")
    page.repair()
    label.wait_for(state="hidden")


def test_every_control_works(page: LivePage) -> None:
    follower, other = followers(page)

    page.choose(follower)
    transfer = page.tab.locator('button[data-verb="transfer"]:enabled')
    # On a busy host, it may win an election first, which disables the button.
    transfer.or_(page.tab.locator(f'.leads[data-node="{follower}"]')).first.click()
    page.see("#feed .election", f"{follower} leads")
    for fault, condition, repair in [
        ("pause", "paused", "resume"),
        ("isolate", "cut off", "heal"),
        ("stop", "down", "start"),
        ("kill", "down", "start"),
    ]:
        page.press(fault, other)
        page.node(other, condition).wait_for()
        page.press(repair, other)
        page.verdict("ok")
    page.press("add")
    page.node("n4", "ready").wait_for()
    page.see('#feed [data-what="added"]', "n4")

    page.choose("n4")
    page.button("Remove…").click()
    page.see("#confirm", "Remove n4?")
    page.button("Cancel").click()
    assert not [url for url in page.requests if url.endswith("/remove")]
    page.button("Remove…").click()
    page.button("Remove").click()
    page.see("#command", "Removed n4.")
    page.node("n4").wait_for(state="detached")
    page.verdict("ok")


def test_no_action_is_possible_while_the_past_is_shown(page: LivePage) -> None:
    page.choose("n1")
    page.tab.locator("#actions button:enabled").first.wait_for()

    page.tab.locator("#play").click()

    assert enabled_actions(page) == []
    page.see("#command", "The past is shown")
    page.button("Live").click()
    wait_until(lambda: "Kill the leader" in enabled_actions(page), "the buttons work again")


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP], ids=["ended", "hanging"])
def test_the_state_is_unknown_while_the_gateway_is_lost(
    page: LivePage, shell: Shell, number: int
) -> None:
    pid = shell.pids()["gateway"]
    page.tab.route("**/api/v1/events*", lambda route: route.abort())  # however fast it restarts
    os.kill(pid, number)
    try:
        page.see("#connection", "connection lost")
        page.see("#summary", "bin/cluster up")
        page.verdict("unknown")
        assert page.tab.locator('#ring .node[data-condition="unknown"]').count() == 3
        assert enabled_actions(page) == []
    finally:
        if number == signal.SIGSTOP:
            os.kill(pid, signal.SIGCONT)
    page.tab.unroute("**/api/v1/events*")

    page.verdict("ok")
    page.errors.clear()  # the browser reports the requests that failed


@pytest.mark.parametrize("way", ["address", "dialog"])
def test_the_page_is_read_only_until_a_token_is_entered(shell: Shell, browser, way: str) -> None:
    with_token = shell.document("up")["page"]
    address, _, token = with_token.partition("#token=")

    with LivePage(browser, address) as reader:
        reader.see("#command", "Read-only")
        reader.choose("n1")
        assert enabled_actions(reader) == []
        if way == "address":
            reader.tab.evaluate("(address) => { location.href = address; }", with_token)
        else:
            reader.button("Token").click()
            reader.tab.locator("#token").fill("wrong")
            reader.button("Use this token").click()
            reader.see("#token-result", "does not know this token")
            reader.tab.locator("#token").fill(token)
            reader.button("Use this token").click()

        wait_until(lambda: "Kill the leader" in enabled_actions(reader), "the token is used")
        assert token not in reader.tab.url
        reader.errors.clear()  # The browser reports the refused requests.


def test_the_table_of_nodes_has_address_version_and_alarms(page: LivePage, shell: Shell) -> None:
    page.open_tab("Nodes")

    page.see("#nodes td.address", shell.document("up")["endpoints"][0].removeprefix("tcp://"))
    page.see("#nodes td.version", __version__)
    page.see("#nodes td.alarms", "none")
    page.tab.locator("#nodes").get_by_role("button", name="n2").click()
    page.see("#selection", "Node n2")


def test_log_lines_are_written_out_and_can_be_filtered(page: LivePage, shell: Shell) -> None:
    shell("transfer")
    page.open_tab("Logs")
    page.tab.get_by_label("Filter the logs").fill("became role=leader")

    line = page.see("#logs tbody tr", "role: leader").inner_text()
    assert re.search(
        r"^\d\d:\d\d:\d\d\.\d{3}\s.*votes: n\d, n\d.*entry \d+ of term", line, re.DOTALL
    )
    page.tab.get_by_label("Filter the logs").fill("no such line")
    page.see("#logs .empty", "No line contains this")
    page.tab.get_by_label("Filter the logs").fill(" ".join(line.split()))
    page.see("#logs tbody tr", "role: leader")
    page.tab.get_by_label("As in the files").check()
    page.see("#logs tbody code", "became role=leader")


def test_the_page_needs_only_its_gateway_and_one_lasting_connection(page: LivePage) -> None:
    for name in ("Nodes", "Cache", "Queues", "Data", "Locks", "Logs"):
        page.open_tab(name)
    origin = page.address.partition("#")[0]

    assert [url for url in page.requests if not url.startswith(origin)] == []
    streams = page.tab.evaluate(
        "performance.getEntriesByType('resource').filter((e) => !e.responseEnd).length"
    )
    assert streams <= 1


def test_a_replay_shows_the_votes_of_an_election_and_returns_to_the_present(page: LivePage) -> None:
    page.button("Kill the leader").click()
    page.finished()
    page.tab.locator('#ring [data-condition="down"]').wait_for()
    page.verdict("degraded")
    replay = page.button("Replay slowly").first
    replay.wait_for()
    page.tab.evaluate(STOP_THE_CLOCK)

    replay.click()

    assert page.tab.evaluate(ADVANCE_UNTIL, "#caption.step:not(:empty)")
    assert page.tab.evaluate(ADVANCE_UNTIL, "#ring .message.vote")
    page.see("#connection", "showing the past")
    page.tab.locator("#ring .message.vote").first.dispatch_event("pointerdown")
    page.see("#selection-title", "Vote")
    page.see("#fields", "last log index")
    page.button("Play").click()
    page.tab.evaluate("advance(600_000)")
    page.tab.evaluate("delete performance.now")
    page.see("#connection", "live")
    page.repair()


def test_the_logs_of_nodes_on_other_hosts_are_not_awaited(page: LivePage, tmp_path: Path) -> None:
    members = {"t_ms": 0, "kind": "members", "cluster": "far", "nodes": [], "has_logs": False}
    path = write_recording(tmp_path / "events.jsonl", names_of(3))
    path.write_text(path.read_text() + json.dumps(members | {"t_ms": 99_000}))

    page.tab.set_input_files("#open", path)
    page.open_tab("Logs")

    page.see("#logs .empty", "The nodes run on other hosts")


def test_a_saved_recording_shows_the_same_again(page: LivePage) -> None:
    with page.tab.expect_download() as download:
        page.button("Save this recording").click()
    path = download.value.path()
    events = [json.loads(line) for line in path.read_text().splitlines()]
    last = [event for event in events if event["kind"] == "health"][-1]

    page.tab.set_input_files("#open", path)

    page.see("#connection", "a recorded run")
    page.tab.locator("#slider").press("End")
    page.see("#summary", last["summary"])
    assert enabled_actions(page) == []
    page.button("Live").click()
    page.see("#connection", "live")


@pytest.mark.parametrize(
    "left_out", [{"health", "load", "history"}, {"health", "load", "history", "members"}], ids=len
)
def test_a_recording_without_verdicts_is_judged_by_the_gateway(
    page: LivePage, tmp_path: Path, left_out: set[str]
) -> None:
    path = write_recording(tmp_path / "events.jsonl", names_of(5))
    lines = path.read_text().splitlines(keepends=True)
    path.write_text("".join(line for line in lines if json.loads(line)["kind"] not in left_out))

    page.tab.set_input_files("#open", path)

    page.see("#connection", "a recorded run")
    page.tab.locator("#slider").press("End")
    page.see("#summary", "n5 leads in term 7")
    page.see('#feed [data-what="cut"]', "n1 and n2 are cut off from n3, n4 and n5")


def test_a_file_that_is_no_recording_is_refused(page: LivePage, tmp_path: Path) -> None:
    (tmp_path / "notes.txt").write_text("null\n")

    page.tab.set_input_files("#open", tmp_path / "notes.txt")

    page.see("#confirm", "not a recorded run")
    page.button("Close").click()
    page.see("#connection", "live")


def test_page_is_operable_by_keyboard(page: LivePage) -> None:
    page.node("n2").press("Enter")
    page.see("#selection-title", "Node n2")
    page.node("n3").press("Shift+Enter")
    page.see("#selection-title", "2 nodes")
    page.node("n3").press("Escape")
    page.see("#selection-title", "Overview")

    page.tab.get_by_role("tab", name="Cluster").press("ArrowLeft")

    assert page.tab.locator(":focus").inner_text() == "Logs"
    page.tab.reload()
    page.tab.locator("#logs").wait_for()


def test_a_hidden_page_closes_its_connection(page: LivePage) -> None:
    hide = """hidden => {
        Object.defineProperty(document, 'hidden', {value: hidden, configurable: true});
        document.dispatchEvent(new Event('visibilitychange'));
    }"""
    page.tab.evaluate(hide, True)
    before = page.text("#clock")
    page.tab.evaluate(hide, False)

    wait_until(lambda: page.text("#clock") != before, "the clock goes on")


def test_a_chart_has_a_legend_and_shows_the_values_under_the_pointer(page: LivePage) -> None:
    chart = page.find("figure", "Memory")
    chart.locator(".values", has_text=re.compile(r"n3 [\d.]+ MiB")).wait_for()

    chart.locator("canvas").hover()

    values = chart.locator(".tooltip").inner_text()
    assert re.match(r"\d\d:\d\d:\d\d\n", values)
    assert sorted(re.findall(r"n\d", values)) == ["n1", "n2", "n3"]
