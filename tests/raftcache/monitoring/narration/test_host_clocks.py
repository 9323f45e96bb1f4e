"""Event times are corrected for differences between the clocks of hosts."""

import random

import pytest

from raftcache.monitoring.narration.event_times import EventTimes, now_us
from raftcache.monitoring.narration.host_clocks import GATEWAY, HostClocks
from raftcache.status import Status
from tests.support.effort import scaled

NODES = ["n1", "n2", "n3"]
SECOND = 1_000_000.0


class Hosts:
    """Hosts with clocks that run at their own rates, and links with delays in each direction."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        names = [GATEWAY, *NODES]
        self.start = {name: self.random.uniform(0, 1e12) for name in NODES} | {GATEWAY: 0.0}
        self.rate = {name: 1 + self.random.uniform(-2e-5, 2e-5) for name in NODES} | {GATEWAY: 1}
        self.delay = {
            (one, other): 10 ** self.random.uniform(1.5, 4.5) for one in names for other in names
        }

    def clock(self, name, now):
        return self.start[name] + self.rate[name] * now

    def send(self, source, target, now):
        arrives = now + self.delay[source, target] * self.random.uniform(1, 3)
        return self.clock(source, now), self.clock(target, arrives)


@pytest.mark.parametrize("seed", range(scaled(30)))
def test_no_message_arrives_before_it_was_sent(seed):
    hosts, clocks = Hosts(seed), HostClocks()
    now = 0.0
    for _ in range(200):
        now += hosts.random.uniform(0.01, 0.2) * SECOND
        messages = [(name, GATEWAY) for name in NODES] + [(GATEWAY, name) for name in NODES]
        messages += hosts.random.sample([(a, b) for a in NODES for b in NODES if a != b], 2)
        times = [(a, b, *hosts.send(a, b, now)) for a, b in messages]
        for source, target, sent, received in times:
            clocks.observe(source, sent, target, received, now)

        offsets = clocks.offsets(now)

        for source, target, sent, received in times:
            assert sent - offsets[source] <= received - offsets[target] + 1e-3
    for name in NODES:
        round_trip = 3 * (hosts.delay[name, GATEWAY] + hosts.delay[GATEWAY, name])
        assert abs(offsets[name] - (hosts.clock(name, now) - now)) < round_trip


def test_on_one_host_the_offsets_are_zero():
    clocks, now = HostClocks(), 5e9
    for delay in (300.0, 20.0, 70.0):
        for name in NODES:
            clocks.observe(GATEWAY, now, name, now + delay, now)
            clocks.observe(name, now + delay, GATEWAY, now + 9 * delay, now)

    assert set(clocks.offsets(now).values()) == {0.0}


@pytest.mark.parametrize("change", [-3e9, 3e9])
def test_a_host_that_has_restarted_gets_a_new_offset(change):
    clocks = HostClocks()
    for now, ahead in ((1e9, 7e9), (2e9, 7e9 + change)):
        clocks.observe(GATEWAY, now, "n1", now + ahead + 50, now)
        clocks.observe("n1", now + ahead + 50, GATEWAY, now + 100, now)

        assert clocks.offsets(now)["n1"] == pytest.approx(ahead, abs=50)


def test_a_vote_is_shown_after_its_request():
    """The requests of the gateway say little here: one direction takes 40 ms."""
    times, here = EventTimes(), now_us()
    ahead = {"n1": 5e9, "n2": 9e9}
    for name, offset in ahead.items():
        slow = 40_000 if name == "n2" else 0
        times.on_reply(name, here - 41_000, Status(clock_us=here + offset - 40_500 + slow))
    asked, voted = here - 20_000, here - 19_900
    request, vote = ("RequestVote", 7, 1, 1), ("RequestVoteResponse", 7, True)

    def event(name, kind, at, **fields):
        at += ahead[name]
        return {"t_ms": int(at // 1_000), "t_us": at, "node": name, "kind": kind, **fields}

    def messages(name, at, sent=(), received=()):
        sent = [[one[0] + ahead[name], *one[1:]] for one in sent]
        received = [[one[0] + ahead[name], *one[1:]] for one in received]
        return event(name, "messages", at, sent=sent, received=received, skipped=0)

    events = [
        messages("n2", here, [(voted + 10, "n1", *vote)], [(voted, "n1", *request)]),
        messages("n1", here, [(asked, "n2", *request)], [(voted + 60, "n2", *vote)]),
        event("n1", "election_started", asked),
        event("n2", "vote_granted", voted),
        event("n1", "role", voted + 60),
    ]
    for one in events:
        times.on_event(one)

    two, three, *shown = [times.convert(one) for one in events]

    assert [one["t_ms"] for one in shown] == sorted(one["t_ms"] for one in shown)
    assert three["sent"][0][0] <= two["received"][0][0]
    assert two["sent"][0][0] <= three["received"][0][0]


@pytest.mark.parametrize("order", [1, -1])
def test_election_events_are_ordered_without_other_clock_samples(order):
    times, here = EventTimes(), now_us()
    ahead = {"n1": 5e9, "n2": 9e9}

    def event(name, kind, at, **fields):
        at += ahead[name]
        return {"t_ms": int(at // 1_000), "t_us": at, "node": name, "kind": kind, **fields}

    vote = {"candidate": "n1", "candidate_term": 2, "pre_vote": False, "term": 2}
    election = [
        event("n1", "election_started", here - 90_000, stage="request_vote", term=2),
        event("n2", "vote_granted", here - 89_000, **vote),
        event("n1", "role", here - 88_000, role="leader", votes=["n1", "n2"], term=2),
        event("n2", "leader", here - 87_000, leader="n1", term=2),
    ]
    for one in (event("n2", "ready", here), *election[::order]):
        times.on_event(one)

    shown = [times.convert(one)["t_ms"] for one in election]

    assert shown == sorted(shown)
    assert shown[3] <= here / 1_000


def test_the_time_of_an_election_in_the_status_is_converted():
    times, here = EventTimes(), now_us()
    times.on_reply("n1", here, Status(clock_us=here + 5e9))
    election = {"term": 1, "started_ms": here / 1_000 + 5e6, "won_ms": here / 1_000 + 5e6 + 3}

    found = times.convert(
        {"t_ms": 0, "t_us": here + 5e9, "node": "n1", "kind": "status", "election": election}
    )

    assert found["t_ms"] == pytest.approx(here / 1_000, abs=1_000)
    assert found["election"]["won_ms"] == pytest.approx(found["t_ms"] + 3, abs=0.01)
