"""The JavaScript modules of the live page that only compute. They need no cluster."""

from itertools import product

import pytest

from tests.support.nowhere import NOWHERE
from tests.support.paths import ROOT

LIVE = ROOT / "raftcache/gateway/live"


@pytest.fixture(scope="module")
def tab(browser):
    """An empty page that loads the modules from their files."""
    origin = f"http://{NOWHERE}/"
    with browser.new_page() as tab:
        tab.route(origin, lambda route: route.fulfill(body="", content_type="text/html"))
        tab.route(
            f"{origin}static/*",
            lambda route: route.fulfill(path=LIVE / route.request.url.removeprefix(origin)),
        )
        tab.goto(origin)
        yield tab


VOTES_AT = """async ([events, times]) => {
    const { Recording } = await import("./static/recording.js");
    const recording = new Recording();
    recording.addAll(events);
    return times.map((t) => recording.votesFor("n1", "candidate", 10, t).join(" "));
}"""


@pytest.mark.slow
def test_a_vote_counts_when_it_has_reached_the_candidate(tab):
    """Without recorded messages, it counts when it is granted."""

    def messages(node: str, sent: list, received: list) -> dict:
        return {"t_ms": 40, "node": node, "kind": "messages", "sent": sent, "received": received}

    def vote(at_ms: int, peer: str, *, granted: bool = True) -> list:
        return [at_ms * 1_000, peer, "RequestVoteResponse", 2, granted]

    events = [
        {"t_ms": 20, "node": node, "kind": "vote_granted", "candidate": "n1"}
        for node in ("n2", "n3")
    ]
    exchanged = [
        messages("n1", [[5_000, "n2", "PreVote", 2, 1, 1]], [vote(30, "n2")]),
        messages("n2", [vote(21, "n1")], []),
        messages("n3", [vote(21, "n1")], []),  # lost
        messages("n4", [vote(21, "n1", granted=False)], []),
        messages("n1", [], [vote(22, "n4", granted=False)]),
    ]

    assert tab.evaluate(VOTES_AT, [events + exchanged, [29, 30]]) == ["n1", "n1 n2"]
    assert tab.evaluate(VOTES_AT, [events, [19, 20]]) == ["n1", "n1 n2 n3"]


@pytest.mark.slow
@pytest.mark.parametrize(("term", "indexes"), [(1, [5, 6, 7]), (2, [5])])
def test_a_candidate_is_shown_with_the_log_that_it_asks_with(tab, term, indexes):
    """Entries of which the term is not known are not made up."""
    asks = {"kind": "election_started", "last_log_index": 7, "last_log_term": term}
    events = [
        {"t_ms": 1, "node": "n1", "kind": "state", "log": [[5, 1, "commands"]]},
        {"t_ms": 9, "node": "n1", **asks},
    ]
    script = """async (events) => {
        const recording = new (await import("./static/recording.js")).Recording();
        recording.addAll(events);
        return [8, 9].map((t) => recording.nodeAt({ id: "n1" }, t).log.map(([index]) => index));
    }"""

    assert tab.evaluate(script, events) == [[5], indexes]


def test_the_end_of_a_log_is_only_stated_for_a_node_that_answers(tab):
    """The others may have stored more entries after their last report."""
    nodes = [
        {"id": name, "isUp": is_up, "log": [], "last_index": last}
        for name, is_up, last in (("n1", True, 100), ("n2", True, 5), ("n3", False, 7))
    ]
    script = """async (nodes) => {
        const { LogPicture } = await import("./static/log_picture.js");
        document.body.innerHTML = '<p id="more-logs"></p><svg></svg>';
        new LogPicture(document.querySelector("svg")).draw({ nodes, leader: null });
        return [...document.querySelectorAll("text.off")].map((text) => text.textContent);
    }"""

    assert tab.evaluate(script, nodes) == ["ends at entry 5", "n3", "last seen at entry 7"]


DRAWN_LOGS = """async (nodes) => {
    const { LogPicture } = await import("./static/log_picture.js");
    document.body.innerHTML = '<p id="more-logs"></p><svg width="290"></svg>';
    new LogPicture(document.querySelector("svg")).draw({ nodes, leader: null });
    return nodes.map(({ id }) => [...document.querySelectorAll(".entry")]
        .map((entry) => [entry.textContent.match(`^${id}, entry ([0-9]+)`)?.[1], entry])
        .filter(([index]) => index)
        .map(([index, entry]) => [index, entry.lastChild.textContent, entry.matches(".conflict")])
        .map(([index, term, isConflict]) => `${index}@${term}${isConflict ? "!" : ""}`)
        .join(" "));
}"""


def reported(name: str, commit: int, last: int, starts: list[list[int]]) -> dict:
    """Return a node as its state describes it, with the last twelve entries of its log."""
    log = [
        [index, max(term for first, term in starts if first <= index), "commands"]
        for index in range(last - 11, last + 1)
    ]
    positions = {"commit": commit, "last_index": last}
    return {"id": name, "isUp": True, **positions, "log": log, "term_starts": starts}


@pytest.mark.parametrize(
    ("last", "starts", "own"),
    [
        (22, [[1, 1]], "20@1 21@1! 22@1!"),
        (70, [[1, 1]], "20@1 21@1! 22@1! 23@1! 24@1! 25@1!"),
        (23, [[1, 1], [21, 2]], "20@1 21@2! 22@2! 23@2!"),
    ],
)
def test_logs_are_drawn_where_they_diverge_however_far_the_others_are(tab, last, starts, own):
    nodes = [reported("n1", 9_000, 9_000, [[1, 1], [21, 3]]), reported("n2", 18, last, starts)]

    assert tab.evaluate(DRAWN_LOGS, nodes) == [
        "20@1 21@3 22@3 23@3 24@3 25@3 8998@3 8999@3 9000@3",
        own,
    ]


def test_a_log_that_is_only_shorter_does_not_diverge(tab):
    nodes = [reported("n1", 90, 90, [[1, 1], [21, 3]]), reported("n2", 18, 20, [[1, 1]])]

    assert tab.evaluate(DRAWN_LOGS, nodes) == [" ".join(f"{n}@3" for n in range(81, 91)), ""]


def test_each_divergence_is_drawn(tab):
    nodes = [
        reported("n1", 90, 90, [[1, 1], [21, 2], [41, 3]]),
        reported("n2", 18, 21, [[1, 1]]),
        reported("n3", 40, 41, [[1, 1], [21, 2]]),
    ]

    assert tab.evaluate(DRAWN_LOGS, nodes)[1:] == ["20@1 21@1!", "20@1 21@2 22@2 40@2 41@2!"]


def test_no_conflict_is_claimed_with_entries_that_were_not_reported(tab):
    nodes = [reported("n1", 90, 90, [[50, 3]]), reported("n2", 20, 21, [[1, 1]])]

    newest, own = tab.evaluate(DRAWN_LOGS, nodes)

    assert newest.startswith("20@? 21@? ")
    assert own == "20@1 21@1"


def test_each_caption_of_a_replay_gets_the_same_time_and_its_stops_share_it(tab):
    times = tab.evaluate("""async () => {
        const { Player } = await import("./static/player.js");
        const player = new Player(() => {});
        const captions = [{ t_ms: 100 }];
        player.replay({ from_ms: 0, to_ms: 101, seconds: 4, captions, stops: [4, 500] });
        const times = [0, 500, 1000, 2000, 4000].map(player.pace.toCluster);
        return [times, times.map(player.pace.toScreen)];
    }""")

    assert times == [[0, 2, 4, 100, 101], [0, 500, 1000, 2000, 4000]]


def test_only_messages_that_were_sent_are_drawn(tab):
    """One heartbeat was lost, the next one arrived. Nobody has sent what came from n3."""
    drawn = tab.evaluate("""async () => {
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


STORY = """async ([messages, voters, joint]) => {
    const { addStates, storyOf } = await import("./static/write_story.js");
    const state = { t_ms: 0, log: [], match: {}, last_index: 6, commit: 6 };
    const nodes = Object.fromEntries(voters.map((id) => [id, { states: [state] }]));
    const written = { key: "k", leader: "n1", term: 2, sent_ms: 10, answered_ms: 20 };
    const health = { nodes: voters.map((id) => ({ id, voter: true })), quorum: 2, joint };
    const story = storyOf(written, messages, health);
    addStates({ node: (id) => nodes[id] }, story.progress);
    const when = (id, field) => nodes[id].states.find((one) => one[field] === 7)?.t_ms ?? null;
    return [story.captions.map((one) => [one.t_ms, one.text]),
        story.only && messages.filter(story.only).map((one) => one.sent_ms),
        [...voters.map((id) => when(id, "last_index")), when("n1", "commit")]];
}"""


def test_the_steps_of_a_write_have_the_times_of_its_messages(tab):
    def message(sent_ms, source, target, kind, *details):
        times = {"sent_ms": sent_ms, "received_ms": sent_ms + 1}
        return {**times, "from": source, "to": target, "type": kind, "term": 2, "details": details}

    def story(*more, joint=False):
        messages = [
            message(5, "n1", "n2", "AppendEntries", 5, 1),
            message(11, "n1", "n2", "AppendEntries", 6, 1),
            message(12, "n1", "n3", "AppendEntries", 6, 1),
            message(13, "n2", "n1", "AppendEntriesResponse", True, 6),
            *more,
            message(16, "n3", "n1", "AppendEntriesResponse", True, 7),
            message(25, "n2", "n1", "AppendEntriesResponse", True, 7),
        ]
        return tab.evaluate(STORY, [messages, ["n1", "n2", "n3"], joint])

    captions, drawn, logs = story()
    assert [t_ms for t_ms, _ in captions] == [10, 11, 13, 16, 17, 20]
    steps = ("To the leader", *["To the followers' logs"] * 3, "Committed", "Answered")
    assert all(step in text for step, (_, text) in zip(steps, captions, strict=True))
    assert "2 of 3 (n1 and n3), has stored entry 7" in captions[4][1]
    assert drawn == [11, 12, 16, 25]
    assert logs == [11, 25, 16, 17], "when each log has the entry, and when it is committed"

    assert "Committed: a majority has stored entry 7" in story(joint=True)[0][2][1]

    captions, drawn, logs = story(message(14, "n1", "n2", "AppendEntries", 7, 1))
    assert ("can't be singled out" in captions[1][1], drawn) == (True, None)
    assert ("entry 7" in str(captions), logs) == (False, [None] * 4)


LEDGER = """async ([read, now_ms]) => {
    const { Ledger } = await import("./static/ledger.js");
    const ledger = new Ledger();
    ledger.open({ keys: 2, ttl_ms: 1000, cluster_id: "a" }, 0);
    for (const number of [1, 2, 3, 4]) {  // the outcome of write 5 is unknown
        ledger.wait(number * 100);
        ledger.acknowledge(number, 10 + number, number * 100 + (number === 2 ? 70 : 5));
    }
    const found = { numbers: [0, 0], is_open: true, at_rev: 20, cluster_id: "a", ...read };
    ledger.compare(found, now_ms, now_ms);
    if (found.is_open) ledger.compare(found, now_ms, now_ms);
    return [ledger.lost, ledger.unverified, ledger.pause(now_ms)];
}"""


@pytest.mark.slow
def test_a_write_is_lost_only_if_the_cluster_had_to_keep_it(tab):
    ended = {"is_open": False}
    for read, now_ms, lost, unverified in [
        ({"numbers": [4, 3]}, 500, 0, 0),
        ({"numbers": [4, 5]}, 500, 0, 0),
        ({"numbers": [2, 3]}, 500, 1, 0),
        ({"numbers": [0, 1]}, 5_000, 3, 0),
        (ended, 500, 4, 0),
        (ended, 5_000, 0, 4),
        ({**ended, "cluster_id": "b"}, 5_000, 4, 0),
        ({**ended, "at_rev": 13}, 5_000, 4, 0),
    ]:
        assert tab.evaluate(LEDGER, [read, now_ms]) == [lost, unverified, 70], (read, now_ms)


EDITS = """async ([kind, original, edited]) =>
    (await import("./static/edits.js"))[kind](original, edited)"""


@pytest.mark.slow
def test_edits_keep_line_ends_and_white_space(tab):
    for kind, original, edited, expected in [
        ("editedText", "a\r\nb\r\n", "a\nnew\nb\n", "a\r\nnew\r\nb\r\n"),
        ("editedText", "a\r\nb\nc\rd\r\ne", "A\nb\nd\nE", "A\r\nb\nd\r\nE"),
        ("editedText", "a\nb\r\nc\nd", "x\na\nb\nc\ny", "x\na\nb\r\nc\ny"),
        ("editedText", "a\r\nb", "a\nb\nc", "a\r\nb\r\nc"),
        ("editedText", "a\rb\nc", "a\n\nc", "a\r\rc"),
        ("editedText", "\ufeffa", "", "\ufeff"),
        ("editedText", "", "a\n", "a\n"),
        ("editedJson", '{"a": 1, "b": 2}', '{"a":1,\n"c":3,"b":2}', '{"a": 1, "c": 3, "b": 2}'),
        ("editedJson", "\ufeff[1,\r\n 1e400 ]\n", "[\n  2,\n  1e400\n]", "\ufeff[2,\r\n 1e400 ]\n"),
        ("shownJson", '{"a":[],"b":["{,"]}', "", '{\n  "a": [],\n  "b": [\n    "{,"\n  ]\n}'),
    ]:
        assert tab.evaluate(EDITS, [kind, original, edited]) == expected


def test_the_axes_of_charts_have_round_values(tab):
    axes = tab.evaluate("""async () => {
        const { roundTicks } = await import("./static/chart.js");
        const { byteUnit, bytes, count } = await import("./static/format.js");
        const axis = (top) => roundTicks(top).map(count).join(" ");
        return [axis(0), axis(0.7), axis(22000), roundTicks(5e7, byteUnit(5e7)).map(bytes).at(-1)];
    }""")

    assert axes == ["0 1", "0 0.2 0.4 0.6 0.8", "0 10,000 20,000 30,000", "60 MiB"]


def health(t_ms: int, leader: str = "n1", term: int = 1, **fields: int) -> dict:
    roles = {name: "leader" if name == leader else "follower" for name in ("n1", "n2", "n3")}
    nodes = [{"id": name, "role": role, "term": term} for name, role in roles.items()]
    judged = {"verdict": "ok", "leader": leader, "term": term, "nodes": nodes}
    return {"t_ms": t_ms, "kind": "health", **judged, **fields}


def test_a_stop_of_writes_is_a_period_of_its_own(tab):
    effects = enumerate(["", "wait", "refused", ""])
    events = [health(1_000 * n, verdict="degraded", writes=writes) for n, writes in effects]
    script = """async (events) => {
        const recording = new (await import("./static/recording.js")).Recording();
        recording.addAll(events);
        return recording.periods().map(({ verdict, from }) => [verdict, from]);
    }"""

    assert tab.evaluate(script, events) == [["degraded", 0], ["outage", 1_000], ["degraded", 3_000]]


@pytest.mark.parametrize("order", [1, -1])
def test_samples_fill_the_times_without_live_events(tab, order):
    members = {"t_ms": 20_000, "kind": "members", "nodes": []}
    live = [members, *(health(t_ms, "n2", 2) for t_ms in range(20_000, 24_000, 1_000))]
    times = (0, 5_000, 10_000, 15_000, 21_500, 21_500)
    samples = [health(t_ms, valid_ms=15_000) for t_ms in times]
    late = [health(60_000, "n2", 2, valid_ms=15_000)]
    script = """async (parts) => {
        const recording = new (await import("./static/recording.js")).Recording();
        for (const events of parts) recording.addAll(events);
        const periods = recording.periods().map(({ leader, from, to }) => [leader, from, to]);
        return [recording.first_ms, periods];
    }"""

    first_ms, periods = tab.evaluate(script, [live, samples, late][::order])

    assert first_ms == 0
    assert periods == [["n1", 0, 20_000], ["n2", 20_000, 23_000], ["n2", 60_000, 60_000]]


@pytest.mark.slow
def test_details_are_kept_for_ten_minutes_and_the_rest_for_an_hour(tab):
    times = range(0, 70 * 60_000 + 1, 60_000)
    states = [{"t_ms": t_ms, "kind": "state", "node": "n1"} for t_ms in times]
    script = """async (events) => {
        const recording = new (await import("./static/recording.js")).Recording();
        recording.addAll(events);
        recording.trim();
        const firsts = [recording.healths[0].t_ms, recording.node("n1").states[0].t_ms];
        return [recording.first_ms, ...firsts].map((t) => t / 60000);
    }"""

    assert tab.evaluate(script, [*map(health, times), *states]) == [10, 10, 60]


def states_at(t_ms: int, per_ms: int) -> dict[str, dict]:
    """Return the states of a cluster that appends entries steadily. Its last node is slow."""

    def state(name: str, last: int, commit: int, **fields: object) -> dict:
        log = [[index, 1, "commands"] for index in range(last - 11, last + 1)]
        positions = {"last_index": last, "commit": commit, "applied": commit, "log": log}
        return {"t_ms": t_ms, "kind": "state", "node": name, "term": 1, **positions, **fields}

    last = 100 + t_ms * per_ms
    return {
        "n1": state("n1", last, last - 2, role="leader", match={"n2": last - 2, "n3": last - 5}),
        "n2": state("n2", last - 1, last - 3, role="follower"),
        "n3": state("n3", last - 4, last - 4, role="follower"),
    }


@pytest.mark.slow
@pytest.mark.parametrize("per_ms", [1, 50])
def test_states_of_different_moments_never_show_what_raft_forbids(tab, per_ms):
    script = """async (runs) => {
        const { Recording } = await import("./static/recording.js");
        return runs.map((events) => {
            const recording = new Recording();
            recording.addAll(events);
            return recording.at(10).nodes;
        });
    }"""
    runs = [
        [health(0), *(states_at(t_ms, per_ms)[f"n{n}"] for n, t_ms in enumerate(times, 1))]
        for times in product((0, 1, 4, 9), repeat=3)
    ]

    for leader, *followers in tab.evaluate(script, runs):
        for node in followers:
            assert leader["match"][node["id"]] <= node["last_index"] <= leader["last_index"]
            assert node["applied"] <= node["commit"] <= min(leader["commit"], node["last_index"])
            assert all(index <= node["last_index"] for index, *_ in node["log"])
        assert any(node["last_index"] >= leader["commit"] for node in followers)


@pytest.mark.parametrize(("timeout_ms", "pause_ms"), [(0, 23_000), (2_000, 3_000)])
def test_waiting_for_a_silent_node_does_not_postpone_the_next_poll(tab, timeout_ms, pause_ms):
    script = """async (timeoutMs) => {
        const { Poll } = await import("./static/requests.js");
        const realSetTimeout = window.setTimeout;
        let clock = 0;
        performance.now = () => clock;
        const pause = await new Promise((resolve) => {
            window.setTimeout = (_, ms) => resolve(ms);
            new Poll(() => (clock += 2300), () => true, 10, () => timeoutMs).now();
        });
        window.setTimeout = realSetTimeout;
        delete performance.now;
        return pause;
    }"""

    assert tab.evaluate(script, timeout_ms) == pause_ms


@pytest.mark.slow
@pytest.mark.parametrize(
    ("former", "verdict", "sentence"),
    [
        ("n1", "no leader", "The failover took 2"),
        ("n2", "no leader", "The outage lasted 2"),
        ("n1", "no quorum", "The outage lasted 2"),
        ("n1", "down", "The outage lasted 2"),
        (None, "no quorum", "This ended an outage."),
    ],
)
def test_an_outage_is_not_called_a_failover(tab, former, verdict, sentence):
    states = [("ok" if former else verdict, former), (verdict, None), ("no leader", None)]
    events = [
        {"t_ms": 1_000 * second, "kind": "health", "verdict": word, "leader": leader}
        for second, (word, leader) in enumerate(states)
    ]
    script = """async (events) => {
        const { Recording } = await import("./static/recording.js");
        const { describeDuration } = await import("./static/feed.js");
        const recording = new Recording();
        recording.addAll(events);
        return describeDuration({ node: "n2", began_ms: 2500, t_ms: 3000 }, recording);
    }"""

    assert tab.evaluate(script, events).startswith(sentence)


@pytest.mark.slow
@pytest.mark.parametrize(("step_ms", "took_ms"), [(4_853, 580), (2_000, 433), (5_400, 433)])
def test_a_failover_counts_from_the_step_that_caused_it(tab, step_ms, took_ms):
    events = [
        {"t_ms": 1_000, "kind": "health", "verdict": "ok", "leader": "n1"},
        {"t_ms": 4_900, "kind": "health", "verdict": "degraded", "leader": "n1"},
        {"t_ms": 5_000.6, "kind": "health", "verdict": "no leader", "leader": None},
        {"t_ms": 5_433.6, "kind": "election", "node": "n2", "began_ms": 5_300},
        {"t_ms": 5_500, "kind": "members", "play": {"leader_lost_ms": step_ms}},
    ]
    script = """async (events) => {
        const { Recording } = await import("./static/recording.js");
        const { describeDuration } = await import("./static/feed.js");
        const recording = new Recording();
        recording.addAll(events);
        return describeDuration(recording.feed[0], recording);
    }"""

    assert tab.evaluate(script, events).split()[:4] == ["The", "failover", "took", str(took_ms)]


@pytest.mark.slow
def test_a_shortened_list_keeps_its_worst_entries_in_order(tab):
    script = """async (items) => {
        const { latestAndWorst } = await import("./static/shorten.js");
        return latestAndWorst(items, 4, (item) => item);
    }"""

    assert tab.evaluate(script, [9, 1, 7, 2, 0, 3, 0, 4]) == [9, 7, 0, 3, 0, 4]
    assert tab.evaluate(script, [0, 1, 2, 3, 4]) == [1, 2, 3, 4]


LOOKS = """async ([health, changes]) => {
    const { captionOf } = await import("./static/caption.js");
    const { signOfNode } = await import("./static/signs.js");
    const node = { id: "n1", isUp: true, condition: "ready", ...changes };
    const view = { verdict: "degraded", leader: node, nodes: [node, node, node], ...health };
    return { caption: captionOf(view, { feed: [] }), ...signOfNode(node) };
}"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("node", "tone", "note"),
    [
        ({}, "good", None),
        ({"disk": "full"}, "bad", "disk: full"),
        ({"disk": "stalled", "disk_fault": "delay 9000 ms"}, "bad", "disk: stalled"),
        ({"disk": "slow"}, "warn", "disk: recently slow"),
        ({"disk_fault": "delay 70 ms"}, "warn", "disk: delay 70 ms"),
        ({"disk": "full", "condition": "cut off"}, "warn", None),
        ({"disk_fault": "full", "condition": "down", "isUp": False}, "bad", None),
    ],
)
def test_a_node_with_a_bad_disk_looks_ill(tab, node, tone, note):
    looks = tab.evaluate(LOOKS, [{}, node])

    assert (looks["tone"], looks.get("note")) == (tone, note)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("health", "start"),
    [
        ({"writes": "refused"}, "The problem."),
        ({"writes": "wait"}, "The problem."),
        ({"writes": "wait", "leader": None, "verdict": "no leader"}, "The problem."),
        ({"writes": "wait", "leader": None, "verdict": "no leader", "problems": []}, "There is no"),
        ({"writes": "wait", "leader": None, "verdict": "no quorum"}, "Without a majority"),
        ({"writes": ""}, "The leader copies"),
        ({}, "The leader copies"),
    ],
)
def test_the_caption_says_what_stops_writes(tab, health, start):
    looks = tab.evaluate(LOOKS, [{"problems": ["the problem"], **health}, {}])

    assert looks["caption"].startswith(start)
