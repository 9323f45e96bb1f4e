"""What viewers see and do on the live page."""

import os
import signal
from typing import TYPE_CHECKING

import pytest

from tests.orchestrator.shell import Shell, until

from .page import LivePage

if TYPE_CHECKING:
    from playwright.sync_api import Browser

pytestmark = pytest.mark.processes


def repair(page: LivePage) -> None:
    """Undo all faults from the page, and wait until it shows that."""
    page.tab.get_by_role("button", name="Repair everything").click()
    page.finished("start")
    page.see("#summary", "nodes are up, and")


def test_a_killed_leader_is_replaced_and_the_election_explained(page: LivePage) -> None:
    former = page.leader()

    page.tab.get_by_role("button", name="Kill the leader").click()

    page.see("#ring .node.ended .note", "killed")
    leader = page.tab.locator(f'#ring .node.leader:not([aria-label^="{former}:"])')
    leader.wait_for()
    successor = page.leader()
    page.see("#feed .process", f"{former} was killed")
    page.see("#feed .election", f"{successor} leads in term")
    page.see("#feed .election", "because")
    assert page.tab.locator("#command").inner_text().startswith("bin/cluster kill ")
    repair(page)


def test_a_partition_is_drawn_until_it_is_healed(page: LivePage) -> None:
    leader = page.leader()
    others = [name for name in ("n1", "n2", "n3") if name != leader]

    page.press("partition", leader)
    assert page.tab.locator("#ring .link.cut").count() == 2
    page.see("#ring .node.isolated .note", "isolated")
    page.see("#feed .fault_set", "are cut")
    assert page.text("#command").startswith("bin/cluster partition ")
    assert page.leader() in others

    page.choose()
    page.press("heal")

    page.see("#summary", "all 3 nodes are up")
    assert page.tab.locator("#ring .link.cut").count() == 0


def test_every_control_works(page: LivePage) -> None:
    leader = page.leader()
    follower = next(name for name in ("n1", "n2", "n3") if name != leader)

    page.press("transfer", follower)
    page.see("#feed .election", f"{follower} leads")
    page.press("pause", leader)
    page.see("#ring .node.paused .note", "paused")
    page.press("resume", leader)
    page.press("isolate", leader)
    page.see("#ring .node.isolated .note", "isolated")
    page.press("heal", leader)
    page.press("stop", leader)
    page.see("#ring .node.stopped .note", "stopped")
    page.press("start", leader)
    page.press("kill", leader)
    page.press("start", leader)
    page.see("#summary", "all 3 nodes are up")
    page.press("add")
    page.see("#summary", "all 4 nodes are up")
    page.tab.on("dialog", lambda dialog: dialog.accept())
    page.press("remove", "n4")
    page.see("#summary", "all 3 nodes are up")


def test_the_page_recovers_when_the_gateway_restarts(page: LivePage, shell: Shell) -> None:
    page.see("#connection", "live")
    os.kill(shell.pids()["gateway"], signal.SIGKILL)

    page.see("#connection", "connection lost")
    page.see("#connection", "live")

    page.errors.clear()  # the browser reports the requests that failed
    page.see("#summary", "all 3 nodes are up")


def test_without_the_token_the_page_only_shows(page: LivePage, browser: "Browser") -> None:
    address, _, token = page.address.partition("#token=")
    assert token
    assert "token" not in page.tab.evaluate("location.href")

    with LivePage(browser, address) as reader:
        reader.see("#access", "Read-only")
        assert reader.tab.locator("#buttons button[data-verb]:enabled").count() == 0
        assert reader.tab.get_by_role("button", name="Kill the leader").is_disabled()
        reader.errors.clear()  # it asked whether it may do more


def test_the_page_needs_only_its_gateway_and_one_lasting_connection(page: LivePage) -> None:
    page.see("#logs .lines", "n1")
    origin = page.address.partition("#")[0]

    assert [url for url in page.requests if not url.startswith(origin)] == []
    streams = page.tab.evaluate(
        "performance.getEntriesByType('resource').filter((e) => !e.responseEnd).length"
    )
    assert streams <= 1


VOTES_AT = """async ([events, times]) => {
    const script = document.querySelector("script[type=module]").src;
    const { Recording } = await import(new URL("recording.js", script));
    const recording = new Recording();
    recording.addAll(events);
    return times.map((t) => recording.at(t).nodes[0].votes.join(" "));
}"""


def test_a_vote_counts_when_it_has_reached_the_candidate(page: LivePage) -> None:
    """Without recorded messages, it counts when it is granted."""

    def messages(node: str, sent: list, received: list) -> dict:
        return {"t_ms": 40, "node": node, "kind": "messages", "sent": sent, "received": received}

    def vote(at_ms: int, peer: str, *, granted: bool = True) -> list:
        return [at_ms * 1_000, peer, "RequestVoteResponse", 2, granted]

    events = [
        {"t_ms": 10, "node": "n1", "kind": "role", "role": "candidate", "term": 2},
        *(
            {"t_ms": 20, "node": node, "kind": "vote_granted", "candidate": "n1"}
            for node in ("n2", "n3")
        ),
    ]
    exchanged = [
        messages("n1", [[5_000, "n2", "PreVote", 2, 1, 1]], [vote(30, "n2")]),
        messages("n2", [vote(21, "n1")], []),
        messages("n3", [vote(21, "n1")], []),  # lost
        messages("n4", [vote(21, "n1", granted=False)], []),
        messages("n1", [], [vote(22, "n4", granted=False)]),
    ]

    assert page.tab.evaluate(VOTES_AT, [events + exchanged, [29, 30]]) == ["n1", "n1 n2"]
    assert page.tab.evaluate(VOTES_AT, [events, [19, 20]]) == ["n1", "n1 n2 n3"]


def test_slow_motion_shows_the_votes_of_an_election(page: LivePage) -> None:
    page.tab.get_by_role("button", name="Kill the leader").click()
    page.finished("kill")
    page.see("#feed .election", "has ended")
    votes = page.tab.locator("#ring .message.vote:not([visibility])")

    def replay() -> bool:
        """Replay the election. A busy browser may draw too seldom to show a message."""
        page.find("#feed .election", "has ended").first.get_by_role("button").click()
        return any(votes.count() for _ in range(1_000))

    until(replay, "a vote is requested")
    page.see("#connection", "showing the past")
    page.tab.get_by_role("button", name="Live", exact=True).click()
    page.see("#connection", "live")
    repair(page)


def test_only_messages_that_were_sent_are_drawn(page: LivePage) -> None:
    """One heartbeat was lost, the next one arrived. Nobody has sent what came from n3."""
    drawn = page.tab.evaluate("""async () => {
        const { Messages } = await import('/static/messages.js');
        const messages = new Messages();
        const heartbeat = (at, peer) => [at, peer, 'AppendEntries', 1, 5, 0, 5, 0];
        messages.add({ node: 'n2', sent: [],
            received: [heartbeat(51200, 'n1'), heartbeat(60000, 'n3')] });
        messages.add({ node: 'n1', sent: [heartbeat(1000, 'n2'), heartbeat(51000, 'n2')],
            received: [] });
        messages.settle();
        return messages.all.map((one) => [one.from, one.to, one.sent_ms, one.received_ms]);
    }""")

    assert drawn == [["n1", "n2", 1, None], ["n1", "n2", 51, 51.2]]


def test_a_saved_recording_shows_the_same_again(page: LivePage, browser: "Browser") -> None:
    term = page.text("#summary").partition(" leads in term ")[2].partition(":")[0]
    with page.tab.expect_download() as download:
        page.tab.get_by_role("button", name="Save this recording").click()
    path = download.value.path()

    with LivePage(browser, page.address) as other:
        other.tab.set_input_files("#open", str(path))
        other.see("#connection", "a recorded run")
        other.see("#summary", f"leads in term {term}")
        assert other.tab.locator("#buttons button[data-verb]:enabled").count() == 0


def test_page_is_operable_by_keyboard(page: LivePage) -> None:
    leader = page.leader()
    page.node(leader).focus()
    page.tab.keyboard.press("Enter")

    assert page.node(leader).get_attribute("aria-pressed") == "true"
    page.tab.locator('button[data-verb="kill"]').focus()
    assert page.text("#preview") == f"$ bin/cluster kill {leader}"


def test_a_hidden_page_closes_its_connection(page: LivePage) -> None:
    hide = """hidden => {
        Object.defineProperty(document, 'hidden', {value: hidden, configurable: true});
        document.dispatchEvent(new Event('visibilitychange'));
    }"""
    page.tab.evaluate(hide, True)
    before = page.text("#clock")
    page.tab.evaluate(hide, False)

    until(lambda: page.text("#clock") != before, "the clock goes on")


def test_keys_are_shown_as_text_and_can_be_changed(page: LivePage, shell: Shell) -> None:
    name = "<script>alert(1)</script>"
    page.tab.get_by_label("Watch changes").check()
    page.tab.get_by_label("Key", exact=True).fill(name)
    page.tab.get_by_label("Value").fill("<b>bold</b>")
    page.tab.get_by_label("Expires after").fill("1h")
    page.tab.get_by_role("button", name="Set", exact=True).click()

    page.see("#data td", name)
    page.see("#data td", "<b>bold</b>")
    page.see("#data .changes li", f"{name} = <b>bold</b>")
    assert page.tab.locator("#data td script, #data td b").count() == 0
    assert shell("get", name)[1] == "<b>bold</b>\n"

    page.tab.get_by_role("button", name="Delete").click()

    page.see("#data .changes li", f"{name} deleted")
    page.tab.get_by_text("<b>bold</b>", exact=True).wait_for(state="detached")


def test_a_cluster_without_requests_has_a_load_of_exactly_zero(page: LivePage) -> None:
    """Any other number would fill the whole chart."""
    points = page.tab.evaluate(
        """async () => {
            const { measure } = await import("./static/measures.js");
            const requests = [["get", "ok", 200001], ["set", "ok", 100003], ["incr", "ok", 11]];
            const process = { cpu_seconds: 1, memory_bytes: 1 };
            const metrics = { requests, process, latency: { counts: [] } };
            const status = (t_ms) => ({ t_ms, pid: 1, sizes: { keys: 0 }, peers: [], metrics });
            const statuses = [1000, 1990, 3013].map(status);
            return measure({ nodes: new Map([["n1", { statuses }]]) });
        }"""
    )

    assert [(point["reads"], point["writes"]) for point in points] == [(0, 0)] * 3
