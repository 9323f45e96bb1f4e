"""What members answer to nodes that ask to join, have moved, were removed or are a copy."""

import pytest
from msgspec.structs import replace

from orchestrator.verification.simulation.world.host import CLUSTER_ID
from raftcache.errors import WrongDirectory
from raftcache.node.membership import changes, peers
from raftcache.node.membership.moved_peers import MovedPeers
from raftcache.node.membership.peers import CALLER_MS, CALLERS_MAX, Announcement
from raftcache.node.scheduler import CHECK_MS
from raftcache.protocol.join import (
    DiscoveryAnswer,
    DiscoveryRequest,
    JoinAnswer,
    JoinRequest,
    decode_join_frame,
    encode_join_frame,
)
from raftcache.protocol.peer import PeerFrame, decode_peer_frame, encode_peer_frame
from tests.support.simulated_nodes import isolate, keep_copies

from .changes import administer, configuration, endpoints, joinable, settle

PEER, CLIENT = "tcp://127.0.0.1:7777", "tcp://127.0.0.1:7778"
SILENCE_MS = 900
"""Three of the longest election timeouts."""


def standalone():
    """Return a cluster whose nodes are set up like those of ``raftcache node``."""
    cluster, leader, others = joinable()
    for name in cluster.names:
        server, own = cluster.process(name).server, cluster.hosts[name].member
        server.peers.announce(Announcement(own.peer_endpoint, own.client_endpoint))
    return cluster, leader, others


def request(name, incarnation=0, claim="claim", peer=PEER, client=CLIENT):
    return JoinRequest(CLUSTER_ID, name, incarnation, claim, peer, client)


def request_in_place(cluster, name, **fields):
    """Return a request from the endpoints that a member has in the log."""
    own = cluster.hosts[name].member
    return replace(request(name, peer=own.peer_endpoint, client=own.client_endpoint), **fields)


def deliver(cluster, node, frame):
    """Give a node a message; return its answer, or None."""
    registry = cluster.process(node).server.peers
    cluster.process(node).server.on_peer_frame(encode_join_frame(frame))
    answers = [decode_join_frame(one.frame) for one in registry.take()]
    assert len(answers) <= 1
    return answers[0] if answers else None


def repeat(cluster, node, frame, *, for_ms):
    """Deliver a message every 100 ms; return the verdicts."""
    verdicts = []
    for _ in range(0, for_ms, 100):
        answer = deliver(cluster, node, frame)
        verdicts.append(answer and answer.verdict)
        cluster.run_ms(100)
    return verdicts


def sent_by(cluster, node, kind):
    """Return a list that collects the endpoints to which a node sends messages of this kind."""
    found, registry = [], cluster.process(node).server.peers
    take = registry.take

    def record():
        frames = take()
        found.extend((one.peer, decode_join_frame(one.frame)) for one in frames)
        found[:] = [one for one in found if isinstance(one[1], kind)]
        return frames

    registry.take = record
    return found


@pytest.mark.parametrize("make", [standalone, joinable])
def test_only_standalone_nodes_admit_a_node_that_nobody_has_added(make):
    cluster, leader, _ = make()

    first = deliver(cluster, leader, request("n9"))
    cluster.run_ms(200)
    second = deliver(cluster, leader, request("n9"))

    assert first.verdict == "wait", "not before it is committed"
    if make is standalone:
        assert (second.verdict, second.incarnation) == ("granted", 2)
        assert second.configuration.learners == ("n9#2",)
    else:
        assert (second.verdict, second.configuration.learners) == ("wait", ())
        assert "has no member n9" in second.message


def test_a_follower_never_admits_a_node():
    cluster, leader, (follower, _) = standalone()

    assert repeat(cluster, follower, request("n9"), for_ms=300) == ["wait"] * 3
    assert deliver(cluster, follower, request("n9")).message == ""
    assert len(configuration(cluster, leader).members) == 3


def test_a_node_is_not_admitted_before_its_membership_is_committed():
    cluster, leader, _ = standalone()
    isolate(cluster, leader)

    assert repeat(cluster, leader, request("n9"), for_ms=200) == ["wait", "wait"]


def test_a_node_with_the_endpoint_of_another_member_is_not_admitted():
    cluster, leader, (follower, _) = standalone()

    answer = deliver(cluster, leader, request_in_place(cluster, follower, node_id="n9"))

    assert (answer.verdict, len(configuration(cluster, leader).members)) == ("wait", 3)
    assert f"{follower} listens at" in answer.message


@pytest.mark.parametrize("whose", ["leader", "follower"])
def test_the_name_of_a_running_node_is_not_given_to_another_process(whose):
    cluster, leader, (follower, _) = standalone()
    name = leader if whose == "leader" else follower

    answer = deliver(cluster, leader, request(name))

    assert f"a node called {name} runs at" in answer.message
    assert len(configuration(cluster, leader).members) == 3


def test_the_name_of_a_silent_node_is_free_after_two_election_timeouts():
    cluster, leader, (follower, _) = joinable()
    state = cluster.process(leader).server.raft.state
    cluster.kill(follower)

    def message_after(ticks):
        progress = state.progress[f"{follower}#1"]
        while progress.ticks_since_contact < ticks:
            cluster.request(leader, "ping")  # A node that sleeps counts its ticks later.
            cluster.run_ms(1)
        return deliver(cluster, leader, request_in_place(cluster, follower)).message

    assert "runs at" in message_after(2 * state.options.election_ticks_max - 1)
    assert "being written" in message_after(2 * state.options.election_ticks_max)


@pytest.mark.parametrize("make", [standalone, joinable])
def test_only_a_standalone_node_may_come_back_empty_at_another_address(make):
    cluster, leader, (follower, _) = make()
    cluster.kill(follower)
    cluster.run_ms(1_000)

    answer = deliver(cluster, leader, request(follower))

    assert ("being written" if make is standalone else "start it there") in answer.message


def test_an_empty_claim_does_not_make_a_node_a_first_member():
    """The first members of a cluster that `up` has created have no claim."""
    cluster, _, (follower, other) = joinable()

    answer = deliver(cluster, follower, request_in_place(cluster, other, claim=""))

    assert answer.verdict == "wait"


def test_join_request_for_another_cluster_gets_the_name_of_this_cluster():
    cluster, leader, _ = standalone()
    name = cluster.process(leader).server.info.cluster
    asking = DiscoveryRequest("other", "n9", "claim", PEER, CLIENT, "tcp://alias:7500")

    foreign = deliver(cluster, leader, asking)
    assert isinstance(foreign, DiscoveryAnswer)
    assert (foreign.address, foreign.asked_by, foreign.cluster) == (asking.address, "claim", name)
    assert len(configuration(cluster, leader).members) == 3

    own = deliver(cluster, leader, replace(asking, cluster=name))
    assert (own.cluster_id, own.claim) == (CLUSTER_ID, "claim")
    member = configuration(cluster, leader).member("n9#2")
    assert (member.peer_endpoint, member.client_endpoint, member.claim) == (PEER, CLIENT, "claim")


def test_nodes_that_ask_are_limited_in_number_and_forgotten_after_a_while():
    cluster, _, (follower, _) = joinable()

    answers = [deliver(cluster, follower, request(f"x{n}")) for n in range(CALLERS_MAX + 1)]
    assert [one is not None for one in answers] == [True] * CALLERS_MAX + [False]
    assert deliver(cluster, follower, request("x0")) is not None

    cluster.run_ms(CALLER_MS - 50)
    assert deliver(cluster, follower, request("late")) is None
    cluster.run_ms(50 + CHECK_MS)
    assert deliver(cluster, follower, request("late")) is not None


@pytest.mark.parametrize(("incarnation", "verdict"), [(1, "removed"), (2, "member")])
def test_only_an_incarnation_that_was_assigned_is_reported_as_removed(incarnation, verdict):
    """A higher one may have been added in entries that this node does not have yet."""
    cluster, leader, (gone, _) = joinable()
    assert administer(cluster, leader, "member_change", remove=[gone])["ok"]
    settle(cluster)

    assert deliver(cluster, leader, request(gone, incarnation)).verdict == verdict


@pytest.mark.parametrize("field", ["peer_endpoint", "client_endpoint"])
def test_the_leader_writes_the_new_endpoint_of_a_member_to_the_log(field):
    cluster, leader, (moved, other) = standalone()
    cluster.kill(moved)
    question = request_in_place(cluster, moved, incarnation=1, **{field: PEER})

    repeat(cluster, other, question, for_ms=2 * SILENCE_MS)
    assert configuration(cluster, leader).member(f"{moved}#1") == cluster.hosts[moved].member
    verdicts = repeat(cluster, leader, question, for_ms=2 * SILENCE_MS)

    assert "copy" not in verdicts
    assert (verdicts[0], verdicts[-1]) == (None if field == "peer_endpoint" else "member", "member")
    expected = replace(cluster.hosts[moved].member, **{field: PEER})
    assert configuration(cluster, other).member(f"{moved}#1") == expected
    assert cluster.process(other).endpoints[f"{moved}#1"] == expected.peer_endpoint
    assert cluster.published[leader, "member_change"] == 1


def test_second_process_of_a_running_member_is_rejected_as_a_copy():
    cluster, leader, (follower, _) = standalone()
    before = configuration(cluster, leader)

    verdicts = repeat(cluster, leader, request(follower, 1), for_ms=2 * SILENCE_MS)

    assert verdicts[: SILENCE_MS // 100] == [None] * (SILENCE_MS // 100)
    assert (verdicts[-1], set(verdicts)) == ("copy", {None, "copy"})
    assert configuration(cluster, leader) == before
    assert cluster.process(leader).endpoints[f"{follower}#1"] != PEER


@pytest.mark.parametrize("verdict", ["copy", "removed"])
def test_a_node_obeys_only_an_answer_for_its_own_name_and_incarnation(verdict):
    cluster, leader, (follower, other) = joinable()
    answer = JoinAnswer(CLUSTER_ID, f"{leader}#1", follower, "", 1, verdict, "as said")
    registry = cluster.process(follower).server.peers

    for change in ({"node_id": other}, {"incarnation": 2}, {"cluster_id": "other"}):
        deliver(cluster, follower, replace(answer, **change))
    assert not registry.is_removed

    if verdict == "copy":
        with pytest.raises(WrongDirectory, match="as said runs with the same data"):
            deliver(cluster, follower, answer)
    else:
        deliver(cluster, follower, answer)
        deliver(cluster, follower, answer)
        assert cluster.published[follower, "member_removed"] == 1
        assert registry.alarms()[0].startswith("removed: ")
        assert cluster.ask(follower, "get", key=b"k", read="local")["error"] == "no_leader"


@pytest.mark.parametrize("field", ["peer_endpoint", "client_endpoint", None])
def test_a_follower_announces_its_endpoints_only_if_the_log_has_others(field):
    cluster, _, (follower, _) = joinable()
    own = cluster.hosts[follower].member
    announced = Announcement(own.peer_endpoint, own.client_endpoint, ("tcp://seed:7500",))
    announced = announced._replace(**{field: PEER} if field else {})
    cluster.process(follower).server.peers.announce(announced)
    cluster.run_ms(peers.ASK_MS)
    sent = sent_by(cluster, follower, JoinRequest)

    cluster.run_ms(2 * peers.ASK_MS)

    question = request(follower, 1, "", *announced[:2])
    others = [f"{name}#1" for name in cluster.names if name != follower]
    assert sent == ([(other, question) for other in others] * 2 if field else [])


def test_a_node_without_a_leader_also_asks_at_the_addresses_that_it_was_started_with():
    cluster, leader, (follower, _) = joinable()
    own, seed = cluster.hosts[follower].member, "tcp://seed:7500"
    contacts = (seed, own.peer_endpoint, cluster.hosts[leader].member.peer_endpoint)
    announced = Announcement(own.peer_endpoint, own.client_endpoint, contacts)
    cluster.process(follower).server.peers.announce(announced)
    sent = sent_by(cluster, follower, JoinRequest)

    isolate(cluster, follower)
    cluster.run_ms(SILENCE_MS - 100)
    assert sent == []
    cluster.run_ms(200)
    assert [target for target, _ in sent if "#" not in target] == [seed]
    assert seed in cluster.process(follower).endpoints

    cluster.heal()
    cluster.run_until(lambda: seed not in cluster.process(follower).endpoints)


@pytest.mark.parametrize("how", ["deadline", "stop"])
def test_a_change_without_a_majority_is_answered_once_with_an_unknown_outcome(how):
    cluster, leader, (follower, _) = joinable()
    isolate(cluster, leader)
    timeout_ms = 50 if how == "deadline" else 60_000
    fields = {"admin": True, "remove": [follower], "timeout_ms": timeout_ms}
    call = cluster.request(leader, "member_change", **fields)
    cluster.run_ms(20)
    membership = cluster.process(leader).server.membership
    assert not membership.is_idle

    if how == "stop":
        membership.give_up("is stopping")
    cluster.run_until(lambda: call.done)

    assert call.outcome == "timeout/unknown"
    assert ("is stopping" if how == "stop" else "in time") in call.reply["message"]
    assert membership.is_idle


def test_the_number_of_waiting_changes_is_limited(monkeypatch):
    monkeypatch.setattr(changes, "PENDING_MAX", 2)
    cluster, leader, _ = joinable()
    isolate(cluster, leader)
    fields = {"admin": True, "add": [{"id": "n9", "peer": PEER, "client": CLIENT}]}

    calls = []
    for _ in range(3):
        calls.append(cluster.request(leader, "member_change", **fields))
        cluster.run_ms(10)
    cluster.run_until(lambda: all(call.done for call in calls))

    assert [call.outcome for call in calls] == ["timeout/unknown", "timeout/no", "overloaded/no"]


def test_a_replacement_of_another_incarnation_changes_nothing():
    cluster, leader, (follower, _) = joinable()
    fields = {"id": follower, **endpoints(cluster.hosts[follower].member)}

    other = administer(cluster, leader, "member_replace", incarnation=11, **fields)
    same = administer(cluster, leader, "member_replace", incarnation=1, **fields)

    assert (other["changed"], same["changed"]) == (False, True)


def test_members_shows_who_joins_and_who_leaves_during_a_replacement():
    cluster, leader, (old, other) = joinable()
    raft = cluster.process(leader).server.raft
    cluster.run_until(lambda: all(map(raft.is_caught_up, raft.state.progress)))

    reply = administer(cluster, leader, "member_replace", id=old, to="n9", peer=PEER, client=CLIENT)

    fields = ("role", "joins", "leaves", "joined", "caught_up")
    assert {one["id"]: tuple(one[name] for name in fields) for one in reply["members"]} == {
        leader: ("voter", False, False, True, True),
        other: ("voter", False, False, True, True),
        old: ("voter", False, True, True, True),
        "n9": ("learner", True, False, False, False),
    }
    shown = cluster.ask(other, "members")["members"]
    assert {(one["caught_up"], one["match"]) for one in shown} == {(None, None)}


def test_a_first_member_starts_without_a_leader_only_with_its_own_claim():
    """Another claim means that it has lost its directory, perhaps with a vote in it."""
    cluster, _, (follower, other) = joinable()
    state = cluster.process(follower).server.raft.state
    members = tuple(replace(one, claim=one.node_id) for one in state.configuration.members)
    state.configurations[0] = (0, replace(state.configuration, members=members))

    own = deliver(cluster, follower, request_in_place(cluster, other, claim=other))
    lost = deliver(cluster, follower, request_in_place(cluster, other, claim="new"))

    assert (own.verdict, own.incarnation, lost.verdict) == ("granted", 1, "wait")


def test_a_configuration_in_an_answer_counts_only_if_it_is_newer_and_has_voters():
    cluster, leader, (follower, _) = joinable()
    registry, present = cluster.process(follower).server.peers, configuration(cluster, follower)
    answer = JoinAnswer(CLUSTER_ID, f"{leader}#1", follower, "", 1, "member")

    for index, mark, voters in ((50, 2, present.voters), (49, 3, present.voters), (51, 4, ())):
        received = replace(present, incarnation_mark=mark, voters=voters)
        deliver(cluster, follower, replace(answer, configuration=received, index=index))

    assert registry.committed == (50, replace(present, incarnation_mark=2))


def test_a_member_that_was_added_after_this_node_started_is_known():
    cluster, leader, _ = joinable()

    administer(cluster, leader, "member_change", add=[{"id": "n9", "peer": PEER, "client": CLIENT}])

    assert cluster.process(leader).server.peers.member("n9#2").peer_endpoint == PEER


def test_the_frames_of_a_node_that_has_moved_name_its_new_endpoint():
    cluster, _, (follower, _) = joinable()
    cluster.process(follower).server.peers.announce(Announcement(PEER, CLIENT))
    sent = keep_copies(cluster, lambda source, _, frame: source == follower and frame.messages)

    cluster.run_until(lambda: bool(sent))

    assert decode_peer_frame(sent[0][2]).reply_to == PEER


def test_the_endpoint_of_a_moved_peer_is_used_until_the_log_has_it_and_no_longer():
    cluster, leader, (moved, other) = standalone()
    cluster.kill(moved)
    frame = PeerFrame(CLUSTER_ID, f"{moved}#1", f"{leader}#1", [], reply_to=PEER)
    for _ in range(0, 2 * SILENCE_MS, 100):
        cluster.process(leader).server.on_peer_frame(encode_peer_frame(frame))
        cluster.run_ms(100)
    deliver(cluster, leader, request("n9", peer="tcp://h:1", client="tcp://h:2"))
    cluster.run_ms(100)
    assert cluster.process(leader).endpoints[f"{moved}#1"] == PEER

    repeat(cluster, leader, request(moved, 1), for_ms=200)
    assert cluster.process(other).endpoints[f"{moved}#1"] == PEER
    cluster.process(leader).server.membership.on_moved(request(moved, 1, peer="tcp://h:3"))
    cluster.run_ms(100)

    assert cluster.process(leader).endpoints[f"{moved}#1"] == "tcp://h:3"


def test_a_question_of_an_unknown_member_is_answered_by_a_standalone_node():
    """It was added in entries that this node does not have yet."""
    cluster, _, (follower, _) = standalone()

    assert deliver(cluster, follower, request("n9", 5)).verdict == "member"


def test_a_follower_forgets_a_second_address_that_it_cannot_check():
    """Otherwise it would call a node that has moved a copy, because it once heard the old one."""
    moved = MovedPeers(SILENCE_MS)
    moved.has_moved("n2#1", PEER, 0)
    moved.hear("n2#1", SILENCE_MS)
    assert moved.are_two("n2#1")

    moved.forget("n2#1")

    assert not moved.are_two("n2#1")
