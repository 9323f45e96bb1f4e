"""Single messages and exact time limits of a node that asks to join, or looks for a cluster."""

import msgspec
import pytest
from msgspec.structs import replace

from raftcache.node.interfaces import CLIENT_SOCKET, NodeInfo
from raftcache.node.join.discovery import HEARD_MS, Discovery
from raftcache.node.join.joiner import ASK_MS, MEMBERS_GONE_MS, Joiner
from raftcache.node.join.without_state import JoinTarget
from raftcache.node.membership.peers import CALLER_MS, CALLERS_MAX, lost_voters
from raftcache.node.monitoring.events import EventBridge
from raftcache.protocol.join import (
    DiscoveryAnswer,
    DiscoveryRequest,
    JoinAnswer,
    JoinRequest,
    decode_join_frame,
    encode_join_frame,
)
from raftcache.raft.configuration import Member, bootstrap_configuration
from raftcache.settings import Limits
from tests.support.simulated_nodes import elected

START_MS = 1_000_000


def peer(name):
    return f"tcp://{name}:7500"


def client(name):
    return f"tcp://{name}:7400"


def configuration_of(names):
    members = (Member(f"{one}#1", one, 1, peer(one), client(one)) for one in names)
    return bootstrap_configuration(tuple(members))


class Node:
    """The node `a` without state, whose clock and messages are those of the test."""

    def __init__(self, kind, target, **more):
        self.events = []
        info = NodeInfo(
            cluster="c", cluster_id="id", node_id="a", incarnation=0, durability="", build="", pid=1
        )
        self.node = kind(
            info=info,
            target=target,
            tick_ms=10,
            limits=Limits(),
            events=EventBridge(lambda *event: self.events.append(event)),
            **more,
        )
        self.node.start(START_MS)

    def hear(self, frame):
        """Deliver a message; return the answers by endpoint."""
        self.node.on_peer_frame(encode_join_frame(frame))
        return self._sent()

    def tick(self, after_ms):
        """Run a tick this long after the start; return the messages by endpoint."""
        self.node.now_ms = START_MS + after_ms
        self.node.on_tick()
        return self._sent()

    def ask(self, op, **fields):
        request = msgspec.json.encode({"op": op, **fields})
        self.node.on_client(CLIENT_SOCKET, [b"client", b"", request])
        [reply] = self.node.finish_stop().replies
        return msgspec.json.decode(reply[-1])

    def published(self, kind):
        return sum(kind in event for event in self.events)

    def _sent(self):
        frames, endpoints = self.node.apply_and_reply().peer_frames, self.node.peer_endpoints()
        return {endpoints[one.peer]: decode_join_frame(one.frame) for one in frames}


def joiner(names="abc", **target):
    peers = [peer(one) for one in names]
    target = JoinTarget("empty", peers, peer("a"), client("a"), "claim a", **target)
    return Node(Joiner, target)


def answer(verdict, source="b#1", **fields):
    return replace(JoinAnswer("id", source, "a", "claim a", 2, verdict), **fields)


def join_request(name, incarnation=0):
    return JoinRequest("id", name, incarnation, f"claim {name}", peer(name), client(name))


def discovery(names="ab", **target):
    addresses = [peer(one) for one in names]
    own = JoinTarget("empty", addresses, peer("a"), client("a"), "claim a")
    return Node(Discovery, own, **{"expect": len(names), "new_cluster_id": "new", **target})


def empty(name, seen="ab", **fields):
    """Return the answer of an empty node to `a`."""
    claims = tuple(f"claim {one}" for one in seen)
    own = (name, f"claim {name}", peer(name), client(name), claims)
    return replace(DiscoveryAnswer(peer(name), "claim a", "c", *own), **fields)


def discovery_request(name, **fields):
    own = (name, f"claim {name}", peer(name), client(name))
    return replace(DiscoveryRequest("c", *own, peer("a")), **fields)


GRANT = answer("granted", configuration=configuration_of("abc"))


@pytest.mark.parametrize("make", [joiner, discovery])
def test_all_other_nodes_are_asked_once_per_interval(make):
    node = make("abc")

    asked = [node.tick(ms) for ms in (0, ASK_MS - 1, ASK_MS)]

    assert [set(one) for one in asked] == [{peer("b"), peer("c")}, set(), {peer("b"), peer("c")}]
    request = asked[0][peer("b")]
    assert (request.node_id, request.claim) == ("a", "claim a")
    assert (request.peer_endpoint, request.client_endpoint) == (peer("a"), client("a"))
    assert getattr(request, "incarnation", 0) == 0


@pytest.mark.parametrize("make", [joiner, discovery])
def test_only_ping_and_status_are_answered(make):
    node = make()
    node.tick(50)
    node.node.on_peer_frame(b"a frame of Raft")

    status = node.ask("status")

    assert (status["role"], status["caught_up"], status["uptime_ms"]) == ("joining", False, 50)
    assert (status["dropped"], status["alarms"]) == ({"joining": 1}, [])
    assert node.ask("ping")["ok"]
    assert node.ask("get", key="k", read="local")["error"] == "no_leader"
    assert node.ask("get")["error"] == "bad_request"


def test_the_status_shows_the_role_before_the_details_of_the_process():
    """``status --json`` prints the fields in this order."""
    cluster, leader, _ = elected()

    for names in map(list, (joiner().ask("status"), cluster.ask(leader, "status"))):
        first = names.index("cluster")
        assert names[first : first + 4] == ["cluster", "cluster_id", "incarnation", "role"]
        assert names.index("clients") < names.index("pid") < names.index("alarms")


@pytest.mark.parametrize(
    ("make", "request_of"), [(joiner, join_request), (discovery, discovery_request)]
)
def test_the_number_of_nodes_that_get_answers_is_limited(make, request_of):
    node = make()

    answered = [bool(node.hear(request_of(f"x{n}"))) for n in range(CALLERS_MAX + 1)]

    assert answered == [True] * CALLERS_MAX + [False]
    assert node.hear(request_of("x0"))[peer("x0")]


@pytest.mark.parametrize(
    ("change", "is_granted"),
    [
        ({}, True),
        ({"incarnation": 1}, True),
        ({"incarnation": 0}, False),
        ({"claim": "of an earlier process"}, False),
        ({"node_id": "b"}, False),
        ({"cluster_id": "other"}, False),
        ({"configuration": None}, False),
        ({"verdict": "wait"}, False),
    ],
)
def test_a_node_joins_only_with_a_complete_grant_for_its_own_claim(change, is_granted):
    node = joiner()

    node.hear(replace(GRANT, **change))

    assert (node.node.is_finished, node.published("joined")) == (is_granted, is_granted)


def test_a_joining_node_also_asks_the_members_of_the_newest_configuration():
    node = joiner("ab")

    node.hear(answer("wait", configuration=configuration_of("ahi"), index=7))
    node.hear(answer("wait", configuration=configuration_of("ade"), index=9))
    node.hear(answer("wait", configuration=configuration_of("afg"), index=8))

    assert set(node.tick(0)) == {peer("b"), peer("d"), peer("e")}


def test_the_reason_for_waiting_is_published_once_and_stays_in_the_status():
    node = joiner()

    for message in ("a change is under way", "a change is under way", ""):
        node.hear(answer("wait", message=message))

    assert node.published("joining") == 2, "the start, and the reason"
    assert node.ask("status")["joining"]["message"].endswith(": a change is under way")


@pytest.mark.parametrize(("verdict", "heard_ms"), [("wait", 500), ("lost", 0)])
@pytest.mark.parametrize("may_leave", [True, False])
def test_a_node_leaves_its_cluster_only_if_allowed_and_no_member_answers(
    may_leave, verdict, heard_ms
):
    node = joiner(may_leave=may_leave)
    node.tick(500)
    node.hear(answer(verdict))

    node.tick(heard_ms + MEMBERS_GONE_MS - 1)
    assert not node.node.is_finished
    node.tick(heard_ms + MEMBERS_GONE_MS)
    assert (node.node.is_finished, node.node.granted) == (may_leave, None)


def test_a_joining_node_answers_only_nodes_without_state():
    node = joiner()

    assert node.hear(join_request("b", incarnation=1)) == {}
    assert node.hear(join_request("c")) == {
        peer("c"): JoinAnswer("id", "a#0", "c", "claim c", 0, "lost")
    }


@pytest.mark.parametrize("is_known", [True, False])
@pytest.mark.parametrize("by_request", [True, False])
def test_data_is_reported_gone_while_a_majority_is_without_state(is_known, by_request):
    node = joiner("abcde", known=(1, configuration_of("abcde")) if is_known else None)

    def alarms_after(names, ms):
        for name in names:
            node.hear(join_request(name) if by_request else answer("lost", f"{name}#0"))
        node.tick(ms)
        return [alarm.partition(" lost")[0] for alarm in node.ask("status")["alarms"]]

    assert alarms_after("b", 0) == []
    assert alarms_after("c", 0) == alarms_after("", CALLER_MS - 1) == ["data_is_gone: a, b, c"]
    assert node.published("data_is_gone") == 1
    assert alarms_after("", CALLER_MS) == []
    assert node.published("data_is_gone") == 1


@pytest.mark.parametrize(("voters", "fatal"), [(1, 1), (2, 1), (3, 2), (4, 2), (5, 3)])
def test_voters_are_reported_lost_once_the_others_are_no_majority(voters, fatal):
    names = "abcde"[:voters]
    known = replace(configuration_of(f"{names}z"), voters=configuration_of(names).voters)

    assert lost_voters(known, {*names[: fatal - 1], "z", "stranger"}) == []
    assert lost_voters(known, {*names[:fatal], "z"}) == list(names[:fatal])


@pytest.mark.parametrize(
    ("change", "creates"),
    [
        ({}, True),
        ({"asked_by": "an earlier process"}, False),
        ({"address": peer("z")}, False),
        ({"cluster": "other"}, False),
        ({"seen": ("claim b",)}, False),
        ({"seen": ("claim a", "claim b", "claim c")}, False),
        ({"restores": True}, False),
        ({"node_id": "A"}, False),
        ({"node_id": "a"}, False),
    ],
)
def test_a_cluster_is_created_only_after_a_matching_answer(change, creates):
    node = discovery()

    node.hear(empty("b", **change))
    node.tick(0)

    assert (node.node.is_finished, node.published("cluster_created")) == (creates, creates)


def test_the_first_configuration_has_the_endpoints_and_claims_of_all_nodes():
    node = discovery()
    node.hear(empty("z", address=peer("z")))  # It was not asked.
    node.hear(empty("b"))
    node.tick(0)

    found = node.node.found
    assert (found.cluster_id, found.incarnation, found.index) == ("new", 1, 0)
    assert found.configuration.members == tuple(
        Member(f"{one}#1", one, 1, peer(one), client(one), f"claim {one}") for one in "ab"
    )


@pytest.mark.parametrize(("after_ms", "creates"), [(HEARD_MS - 1, True), (HEARD_MS, False)])
def test_an_old_answer_does_not_count(after_ms, creates):
    node = discovery()
    node.hear(empty("b"))

    node.tick(after_ms)

    assert node.node.is_finished == creates


def test_a_node_recognises_itself_at_another_address():
    node = discovery(["alias", "b"])
    node.hear(empty("b"))
    request = node.tick(0)[peer("alias")]
    assert not node.node.is_finished

    assert node.hear(request) == {}
    node.tick(1)

    assert node.node.found.configuration.voters == ("a#1", "b#1")


def test_a_node_that_has_asked_is_forgotten_after_a_while():
    node = discovery()
    node.hear(discovery_request("z"))

    node.tick(CALLER_MS - 1)
    assert peer("z") in node.node.peer_endpoints()
    node.tick(CALLER_MS)
    assert peer("z") not in node.node.peer_endpoints()


def test_the_first_answer_of_a_member_for_this_process_names_the_cluster():
    node = discovery()
    node.hear(replace(GRANT, claim="of an earlier process"))
    node.hear(replace(GRANT, configuration=None))
    assert not node.node.is_finished

    node.hear(replace(GRANT, verdict="wait"))
    node.hear(replace(GRANT, cluster_id="other"))

    assert (node.node.found, node.published("joined")) == (replace(GRANT, verdict="wait"), 0)
