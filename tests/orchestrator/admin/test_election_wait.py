"""Which waits an election extends, and by how much, in virtual time."""

import time
from contextlib import suppress
from math import inf
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from orchestrator.admin.access import await_condition
from orchestrator.admin.cluster import MembershipChange
from orchestrator.admin.membership.change import ChangeExecutor
from orchestrator.admin.membership.requests import MembershipRequests
from orchestrator.admin.membership.transfer import transfer_leadership
from orchestrator.admin.observe.election_wait import LeaderWait, is_electing
from orchestrator.admin.observe.failover import Failover
from orchestrator.admin.remote.membership import RemoteOperation
from orchestrator.admin.snapshots import await_expected_leader
from orchestrator.cli.commands.process import after_slow_election
from orchestrator.errors import TryAgain, Unfinished
from orchestrator.hosting import selection
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.state import locked, new_state
from orchestrator.progress import (
    LAST_REQUEST_SECONDS,
    reporting_waits,
    time_left,
    time_limit,
    within_limit,
)
from raftcache.errors import RequestError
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

    def builds(self):
        return {}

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

    list(LeaderWait(usual).views(slow.observe))

    assert slow.now == waited


@pytest.mark.parametrize(("patience", "waited"), [(None, 60), (-1, 60), (0.5, 12)])
def test_a_wait_stops_growing_when_another_command_waits_for_its_lock(
    slow, tmp_path, patience, waited
):
    """Otherwise `down` would fail, because it waits only half as long for the lock."""
    paths = SimpleNamespace(lock=tmp_path / "lock")
    slow.seconds = inf

    with locked(paths, "kill"):
        for _ in LeaderWait(3).views(slow.observe):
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
    assert await_expected_leader(slow, slow.load(), ELECTING, timeout).leader == leader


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


WHY = "a transfer needs an election within one election timeout"


@pytest.mark.parametrize(
    ("target", "warnings"),
    [(None, []), ("n2", []), ("n3", [f"warning: n2 won the election instead of n3: {WHY}"])],
)
def test_a_transfer_waits_for_its_election_and_names_another_winner(slow, target, warnings):
    assert slow.transfer(target).leader == "n2"
    assert slow.notes == [WAITING, *warnings]


def test_a_failed_transfer_does_not_claim_that_the_old_leader_still_leads(slow):
    slow.after = NO_MAJORITY

    with pytest.raises(TryAgain, match="but no new leader is known"):
        slow.transfer("n2")


STALLED = with_n3(answering("n3", disk={"write_ms": 3_000}))
PARTITIONED = replace(
    ELECTING,
    nodes=[
        KILLED,
        answering("n2", incarnation=1, hears={"n3#1": False}),
        answering("n3", incarnation=1, hears={"n2#1": False}),
    ],
)


@pytest.mark.parametrize(
    ("timeout", "election", "after", "waited"),
    [
        (None, 35, ELECTED, 35),
        (None, inf, None, 60),
        (2, inf, None, 2),
        (90, inf, None, 90),
        (90, 0, STALLED, 3),
        (90, 0, PARTITIONED, 0),
        (None, 20, PARTITIONED, 20),
        (None, 20, NO_MAJORITY, 20),
    ],
)
def test_the_wait_for_a_leader_lasts_only_while_a_majority_can_vote(
    slow, timeout, election, after, waited
):
    slow.seconds, slow.after = election, after

    LeaderWait(3, timeout).last_view(slow.observe)

    assert slow.now == waited
    assert len(slow.notes) == max(0, waited - 1) // 2
    assert all(note.startswith("waiting for a leader (") for note in slow.notes)


@pytest.mark.parametrize(
    ("timeout", "election", "waited"), [(0, inf, 60), (4, inf, 4), (0, 0, 0), (20, 7, 7)]
)
def test_a_command_for_other_hosts_waits_once_and_then_sends_nothing(
    slow, timeout, election, waited
):
    slow.seconds, slow.after = election, PARTITIONED
    slow.is_remote, slow.timeout, slow.require_quorum = True, timeout, lambda _: None
    members = [SimpleNamespace(id=name) for name in ("n1", "n2", "n3")]
    slow.look_up = lambda: SimpleNamespace(
        state=slow.load(), members=SimpleNamespace(members=members)
    )

    with pytest.raises(TryAgain, match=r"there is no leader: .*; nothing was done"):
        RemoteOperation(slow, lambda _: None).remove(["n3"])
    assert slow.now == waited


def unanswered_until(slow, answered_from=inf):
    """Let requests take all of their time, and fail, unless they begin late enough."""

    def send(_spec, seconds):
        if slow.now >= answered_from:
            return {"node": "n2", "term": 5, "leader": {"id": "n2"}, "members": []}
        slow.now += seconds - 1  # The pause before a retry takes the last second.
        raise RequestError("timeout")

    slow.admin_sender = lambda _: Mock(link_seconds=0, send=send, node="")


@pytest.mark.parametrize(
    ("timeout", "election", "after", "waited"),
    [
        (None, 0, NO_MAJORITY, 10),
        (None, inf, None, 60),
        (3, inf, None, 3),
        (20, inf, None, 20),
        (120, 0, PARTITIONED, 10),
        (None, 0, ELECTED, 10),
        (3, 0, ELECTED, 10),
        (25, 0, ELECTED, 25),
    ],
)
def test_a_change_that_loses_its_leader_waits_like_the_command(
    slow, timeout, election, after, waited
):
    slow.seconds, slow.after = election, after
    unanswered_until(slow)
    executor = ChangeExecutor(slow.load(), MembershipRequests(slow, slow.load()))

    with pytest.raises(Unfinished, match=f"not committed after {waited} s"):
        executor.begin(MembershipChange(words="add n4", added=["n4"]), seconds=timeout)


def test_requests_for_the_members_outlast_an_election(slow):
    unanswered_until(slow, slow.seconds)

    assert MembershipRequests(slow, slow.load()).members().members == []


@pytest.mark.parametrize(("election", "after"), [(inf, None), (2, ELECTED), (0, NO_MAJORITY)])
def test_the_steps_of_a_command_share_its_time_limit(slow, election, after):
    slow.seconds, slow.after = election, after
    unanswered_until(slow)

    with time_limit(7):
        slow.now += 3
        with pytest.raises(Unfinished):
            MembershipRequests(slow, slow.load(), 7).commit({"op": "member_change"})

    assert slow.now == 7


def test_a_time_limit_shortens_requests_and_stands_still_during_a_copy(slow):
    with time_limit(8):
        with time_limit(None):
            slow.now += 100
            assert within_limit(60) == 60
        assert (within_limit(2), within_limit(60), within_limit(60, 1 / 4)) == (2, 8, 2)
        slow.now += 9
        assert within_limit(60) == LAST_REQUEST_SECONDS
    assert time_left() == inf
