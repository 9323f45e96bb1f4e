"""Which waits an election extends, and by how much, in virtual time."""

import time
from contextlib import suppress
from math import inf
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from orchestrator.admin.access import await_condition
from orchestrator.admin.membership.requests import MembershipRequests
from orchestrator.admin.membership.transfer import transfer_leadership
from orchestrator.admin.observe.election_wait import is_electing, polling_views
from orchestrator.admin.observe.failover import Failover
from orchestrator.admin.snapshots import await_expected_leader
from orchestrator.cli.commands.process import after_slow_election
from orchestrator.errors import NoQuorum, TryAgain
from orchestrator.hosting import selection
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.state import locked, new_state
from orchestrator.progress import reporting_waits
from tests.support.fake_node import refusal
from tests.support.views import (
    ELECTED,
    ELECTING,
    KILLED,
    THREE_READY,
    Replies,
    answering,
    node,
    view_of,
)


def with_n3(third):
    return replace(ELECTING, nodes=[KILLED, answering("n2"), third])


NO_MAJORITY = with_n3(node("n3", state="paused"))
WAITING = "waiting: the election takes longer than usual (up to 60 s)"


class SlowCluster:
    """A cluster that holds an election for ``seconds``, and shows the view ``after`` then."""

    is_remote = False

    def __init__(self):
        self.now, self.seconds, self.after = 0, 35, ELECTED
        self.notes = []

    def sleep(self, _seconds):
        self.now += 1

    def observe(self, *_):
        return ELECTING if self.now < self.seconds else self.after

    def load(self):
        return new_state(Spec(), 3, 7400)

    def prober(self, *_):
        return SimpleNamespace(statuses=lambda *_: self.observe().statuses, close=lambda: None)

    def admin_prober(self, _name):
        return Replies(refusal("timeout", "unknown"))

    def last_log_lines(self, _name):
        return []

    def transfer(self, target):
        state, prober, notify = self.load(), self.prober(), self.notes.append
        return transfer_leadership(self, state, prober, THREE_READY, target, notify=notify)


@pytest.fixture
def slow(monkeypatch):
    cluster = SlowCluster()
    monkeypatch.setattr(time, "monotonic", lambda: cluster.now)
    monkeypatch.setattr(time, "sleep", cluster.sleep)
    with reporting_waits(cluster.notes.append):
        yield cluster


@pytest.mark.parametrize(
    ("third", "expected"),
    [
        (answering("n3"), True),
        (answering("n3", disk_fault={"delay_ms": 9_999}), True),
        (answering("n3", disk_fault={"delay_ms": 10_000}), False),
        (answering("n3", disk_fault={"full": True}, disk={"is_full": True}), True),
        (answering("n3", disk={"write_ms": 2_999}), True),
        (answering("n3", disk={"write_ms": 3_000}), False),
        (answering("n3", faults=[{"peer": "n2", "direction": "out", "drop": 1}]), False),
        (answering("n3", leader="n3"), False),
        (answering("n3", leader="n3", term=4), True),
        (node("n3", state="silent"), False),
        (node("n3", state="unreachable"), False),
    ],
)
def test_an_election_needs_a_majority_that_can_vote_and_has_no_leader(third, expected):
    assert is_electing(with_n3(third)) == expected


@pytest.mark.parametrize(
    ("rule", "expected"),
    [
        ({"drop": 1, "types": ["RequestVote"]}, False),
        ({"drop": 1, "types": ["AppendEntries", "PreVoteResponse"]}, False),
        ({"drop": 1, "types": ["AppendEntries"]}, True),
        ({"drop": 0.5, "types": ["RequestVote"]}, True),
        ({"delay_ms": 4_999}, True),
        ({"delay_ms": 5_000}, False),
    ],
)
def test_an_election_needs_links_that_deliver_votes(rule, expected):
    third = answering("n3", faults=[{"peer": "n2", "direction": "out", **rule}])

    assert is_electing(with_n3(third)) == expected


@pytest.mark.parametrize(
    ("there_ms", "back_ms", "expected"),
    [(2_499, 2_500, True), (2_500, 2_500, False), (4_000, 1_000, False)],
)
def test_an_election_needs_a_round_trip_below_the_longest_timeout(there_ms, back_ms, expected):
    def delayed(name, peer, delay_ms):
        kinds = [{"types": ["RequestVote"]}, {}]  # Only the first matching rule applies.
        rule = {"peer": peer, "direction": "out", "delay_ms": delay_ms}
        return answering(name, faults=[rule | kind for kind in kinds])

    nodes = [KILLED, delayed("n2", "n3", there_ms), delayed("n3", "n2", back_ms)]

    assert is_electing(replace(ELECTING, nodes=nodes)) == expected


def test_a_leader_that_only_the_command_cannot_reach_is_no_election():
    nodes = node("n1", state="silent"), answering("n2", "n1"), answering("n3", "n1")

    assert not is_electing(view_of(*nodes, leader=None))


@pytest.mark.parametrize(
    ("usual", "election", "waited"),
    [(3, 0, 3), (3, 20, 22), (3, inf, 60), (90, inf, 90), (0, inf, 0)],
)
def test_a_wait_grows_only_during_an_election_and_up_to_a_minute(slow, usual, election, waited):
    slow.seconds, slow.after = election, NO_MAJORITY

    list(polling_views(slow.observe, usual))

    assert slow.now == waited


@pytest.mark.parametrize(("patience", "waited"), [(None, 60), (-1, 60), (0.5, 12)])
def test_a_wait_stops_growing_when_another_command_waits_for_its_lock(
    slow, tmp_path, patience, waited
):
    """Otherwise `down` would fail, because it waits only half as long for the lock."""
    paths = SimpleNamespace(lock=tmp_path / "lock")
    slow.seconds = inf

    with locked(paths, "kill"):
        for _ in polling_views(slow.observe, 3):
            if slow.now == 10 and patience is not None:
                with suppress(TryAgain), locked(paths, "down", seconds=patience):
                    pytest.fail("the lock is held")

    assert slow.now == waited


def test_a_command_that_has_waited_for_the_lock_shortens_no_later_wait(slow, tmp_path):
    paths = SimpleNamespace(lock=tmp_path / "lock")
    with locked(paths, "up"), pytest.raises(TryAgain, match=r": up\)$"):
        locked(paths, "down", seconds=2).__enter__()

    assert await_condition(slow, "leader", None).leader == "n2"
    slow.seconds += 35
    with locked(paths, "kill"):
        assert await_condition(slow, "leader", None).leader == "n2"


def test_wait_outlasts_an_election(slow):
    assert await_condition(slow, "leader", None).leader == "n2"


@pytest.mark.parametrize(("timeout", "limit"), [(5, "5 s:"), (None, "60 s without progress")])
def test_wait_keeps_a_timeout_and_names_its_limit(slow, timeout, limit):
    slow.seconds = inf

    with pytest.raises(TryAgain, match=f"not leader after {limit}"):
        await_condition(slow, "leader", timeout)


@pytest.mark.parametrize(("timeout", "leader"), [(None, "n2"), (40, "n2"), (20, None)])
def test_a_snapshot_waits_for_an_election_within_its_timeout(slow, timeout, leader):
    assert await_expected_leader(slow, ELECTING, timeout).leader == leader


@pytest.mark.parametrize(("election", "notes"), [(0, []), (3, []), (4, [WAITING]), (35, [WAITING])])
def test_a_selector_waits_for_an_election_and_says_so_if_it_is_slow(
    slow, monkeypatch, election, notes
):
    slow.seconds = election
    monkeypatch.setattr(selection, "observe", slow.observe)
    monkeypatch.setattr(selection, "prober_of", slow.prober)

    assert selection.observe_for_selectors(None, slow.load(), ["leader"]).leader == "n2"
    assert slow.notes == notes


@pytest.mark.parametrize(
    ("waited", "duration", "outcome"),
    [(2, None, ("n2", 37)), (0, None, (None, 0)), (2, 1, (None, 2))],
    ids=["default", "--no-wait", "--for"],
)
def test_a_fault_command_waits_for_an_election_only_by_default(slow, waited, duration, outcome):
    counts = {"up": 2, "alive": 2, "size": 3, "quorum": 2, "waited_seconds": waited}
    failover = Failover(nodes=["n1"], at_ms=0, old_leader="n1", old_term=4, **counts)
    options, console = SimpleNamespace(duration=duration), SimpleNamespace(note=slow.notes.append)
    call = SimpleNamespace(cluster=slow, options=options, console=console)

    found = after_slow_election(call, failover)

    assert (found.leader, found.waited_seconds) == outcome


@pytest.mark.parametrize(
    ("target", "warnings"),
    [(None, []), ("n2", []), ("n3", ["warning: n2 won the election instead of n3"])],
)
def test_a_transfer_waits_for_its_election_and_names_another_winner(slow, target, warnings):
    assert slow.transfer(target).leader == "n2"
    assert slow.notes == [WAITING, *warnings]


def test_a_failed_transfer_does_not_claim_that_the_old_leader_still_leads(slow):
    slow.after = NO_MAJORITY

    with pytest.raises(TryAgain, match="but no new leader is known"):
        slow.transfer("n2")


@pytest.mark.parametrize(
    ("timeout", "election", "waited"), [(0, 0, 10), (0, inf, 60), (20, inf, 20)]
)
def test_requests_for_the_members_wait_for_an_election(slow, timeout, election, waited):
    slow.seconds, slow.after = election, NO_MAJORITY
    reply = {"node": "n2", "term": 5, "leader": None}
    slow.admin_sender = lambda _: Mock(link_seconds=0, send=lambda *_: reply)

    with pytest.raises(NoQuorum):
        MembershipRequests(slow, slow.load(), timeout).members()
    assert slow.now == waited
