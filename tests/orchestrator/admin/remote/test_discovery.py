"""Finding all nodes from some of them, and the reasons if none answers."""

import socket
from contextlib import ExitStack, closing

import pytest

from orchestrator.admin import sender
from orchestrator.admin.observe import probe
from orchestrator.admin.remote import discovery
from orchestrator.admin.remote.access import RemoteAccess
from orchestrator.errors import NoCluster, NoQuorum, UsageError
from raftcache.client.requests.routing import Kind
from raftcache.client.requests.specs import RequestSpec
from raftcache.common.system.local_users import Refusal
from raftcache.status import Status
from tests.orchestrator.admin.scripted import CLUSTER_ID, GONE
from tests.support.fake_node import FakeNode, Fields, Request, refusal
from tests.support.slow_link import SlowLink
from tests.support.waiting import BOUND_S, wait_until


def member(name: str, client: str, incarnation: int = 1, role: str = "voter") -> Fields:
    peer = "tcp://127.0.0.1:7500"
    return {"id": name, "incarnation": incarnation, "peer": peer, "client": client, "role": role}


@pytest.fixture
def short_timeouts(monkeypatch):
    """Don't wait long for nodes that will never answer."""
    for name in ("discovery.ANSWER_SECONDS", "discovery._CONNECT_SECONDS"):
        monkeypatch.setattr(f"orchestrator.admin.remote.{name}", 0.2)


def node(stack: ExitStack, name: str, members: list[Fields], **options) -> str:
    """Start a node that knows these members; return its endpoint."""
    return start_node(stack, name, members, **options).endpoint


def start_node(
    stack: ExitStack,
    name: str,
    members: list[Fields],
    *,
    index: int = 1,
    cluster_id: str = CLUSTER_ID,
    leader: str | None = "n1",
) -> FakeNode:
    def answer(_node: FakeNode, request: Request) -> Fields:
        known = None if leader is None else {"id": leader, "client": "tcp://n1.example:7400"}
        fields = {"node": name, "term": 3, "leader": known}
        if request["op"] == "status":
            status = {"role": "follower", "caught_up": True, "alarms": []}
            return {**fields, "cluster": "c", "cluster_id": cluster_id, **status}
        return {**fields, "members": members, "configuration_index": index}

    return stack.enter_context(FakeNode(answer))


def test_one_node_is_enough_and_keeps_the_address_at_which_it_answers(stack: ExitStack) -> None:
    """Its advertised address may only be reachable for other nodes."""
    advertised = [member("n1", "tcp://n1.example:7400"), member("n2", "tcp://n2.example:7400")]
    place = node(stack, "n2", advertised)

    state = RemoteAccess([place], "--endpoints").load()

    assert {one.name: one.client for one in state.nodes} == {
        "n1": "tcp://n1.example:7400",
        "n2": place,
    }
    assert (state.cluster, state.cluster_id, state.quorum()) == ("c", CLUSTER_ID, 2)
    assert state.leader.node == "n1"


def test_the_newest_configuration_counts(stack: ExitStack) -> None:
    old = node(stack, "n1", [member("n1", "tcp://a:1")], index=4)
    new = node(stack, "n2", [member("n2", "tcp://b:1"), member("n3", "tcp://c:1")], index=9)

    assert [one.name for one in RemoteAccess([old, new], "").load().nodes] == ["n2", "n3"]


def test_a_node_that_is_being_replaced_is_listed_once(stack: ExitStack) -> None:
    members = [member("n1", "tcp://a:1"), member("n1", "tcp://a:1", 4, "learner")]

    (only,) = RemoteAccess([node(stack, "n2", members)], "").load().nodes

    assert (only.name, only.incarnation, only.voter) == ("n1", 4, True)


def test_nodes_of_two_clusters_are_not_mixed(stack: ExitStack) -> None:
    one, other = node(stack, "n1", []), node(stack, "n1", [], cluster_id="f" * 32)

    with pytest.raises(UsageError, match="belong to different clusters"):
        RemoteAccess([one, other], "").load()


def test_a_node_that_looks_for_its_cluster_may_be_named_too(stack: ExitStack) -> None:
    searching = node(stack, "n2", [], index=0, cluster_id="")
    places = [node(stack, "n1", [member("n1", "tcp://a:1")]), searching]

    assert RemoteAccess(places, "").load().cluster_id == CLUSTER_ID
    assert RemoteAccess(places[::-1], "").load().cluster_id == CLUSTER_ID


@pytest.mark.slow
def test_a_member_whose_address_another_cluster_has_is_not_called_unreachable(
    stack: ExitStack,
) -> None:
    elsewhere = node(stack, "n2", [], cluster_id="f" * 32)
    members = [member("n1", GONE), member("n2", elsewhere), member("n3", GONE)]
    access = RemoteAccess([node(stack, "n1", members, leader=None)], "")
    state = access.load()

    with closing(access.prober(state)) as prober:
        view = access.observe(state, prober)

    assert {one.name: one.state for one in view.nodes} == {
        "n1": "behind",
        "n2": "other cluster",
        "n3": "unreachable",
    }


@pytest.mark.slow
def test_each_address_has_its_reason_if_no_node_answers(stack, short_timeouts) -> None:
    silent = stack.enter_context(closing(socket.create_server(("127.0.0.1", 0))))
    place = f"tcp://127.0.0.1:{silent.getsockname()[1]}"

    with pytest.raises(NoCluster) as caught:
        RemoteAccess([GONE, place], "RAFTCACHE_ENDPOINTS").load()

    first, refuses, listens = caught.value.message.splitlines()
    assert first.endswith("RAFTCACHE_ENDPOINTS")
    assert refuses == f"{GONE.removeprefix('tcp://')}: Connection refused"
    assert listens.startswith(f"{place.removeprefix('tcp://')}: accepts connections, but does not")
    assert caught.value.hint.endswith("over a slow link, raise --timeout")


def test_a_refused_user_gets_the_reason_and_no_other_advice(stack) -> None:
    reason = Refusal(54_321).reason
    refusing = stack.enter_context(FakeNode(lambda *_: refusal("forbidden", message=reason)))

    with pytest.raises(NoCluster) as caught:
        RemoteAccess([GONE, refusing.endpoint], "--endpoints").load()

    first, _, last = caught.value.message.splitlines()
    assert first == "the nodes at the addresses in --endpoints refuse access"
    assert last.endswith(reason)
    assert not caught.value.hint


def test_a_cluster_that_was_found_once_is_not_forgotten(request) -> None:
    with ExitStack() as first:
        cluster = RemoteAccess([node(first, "n1", [member("n1", GONE)])], "")
        known = cluster.load()

    request.getfixturevalue("short_timeouts")
    assert cluster.load() is known


@pytest.mark.slow
def test_without_a_quorum_nothing_is_sent(stack: ExitStack) -> None:
    members = [member(name, GONE) for name in ("n1", "n2", "n3")]

    client = RemoteAccess([node(stack, "n1", members, leader=None)], "").client(1.0)
    with closing(client), pytest.raises(NoQuorum, match="1 of 3 nodes answer, and 2 must agree"):
        client.get(b"k")


def slow_cluster(stack, delay_s):
    """Return slow links to three nodes, which advertise them, and the requests of each node."""
    members = []
    nodes = [start_node(stack, name, members) for name in ("n1", "n2", "n3")]
    links = [stack.enter_context(SlowLink(it.endpoint, delay_s)) for it in nodes]
    members += [member(f"n{number}", link.endpoint) for number, link in enumerate(links, 1)]
    return links, nodes


@pytest.mark.slow
def test_a_write_over_a_slow_link_goes_straight_to_the_leader(stack, monkeypatch):
    """Each reply takes longer than the usual limits, and than the timeout of the request."""
    for name in ("_READ_MS", "_CONNECT_MS"):
        monkeypatch.setattr(sender, name, 1)
    monkeypatch.setattr(discovery, "OTHERS_SECONDS", BOUND_S)
    links, nodes = slow_cluster(stack, 0.15)
    cluster = RemoteAccess([link.endpoint for link in links], "", timeout=BOUND_S)

    with closing(cluster.client(0.1)) as client:
        client.send(RequestSpec("set", {"key": b"k", "value": b"v"}, Kind.MUTATION, dict))

    checks = [[it["op"] for it in node.requests].count("status") for node in nodes]
    assert checks == [2, 1, 1]


def test_the_client_connects_while_the_members_are_looked_up(stack):
    (link, *_), _ = slow_cluster(stack, 0)

    with closing(RemoteAccess([link.endpoint], "").client(BOUND_S)) as client:
        wait_until(lambda: link.connections == 2)
        client.send(RequestSpec("ping", {}, Kind.READ, dict))

    assert link.connections == 2


def test_a_timeout_does_not_delay_the_error_if_connections_are_refused(short_timeouts):
    with pytest.raises(NoCluster, match="Connection refused"):
        RemoteAccess([GONE], "--endpoints", timeout=3_600).load()


@pytest.mark.parametrize("other", ["dead", "paused", "unknown", "far"])
def test_only_a_host_that_does_not_answer_at_once_gets_more_time(stack, monkeypatch, other):
    def fail(_endpoint):
        raise TimeoutError if other == "far" else socket.gaierror

    monkeypatch.setattr(Status, "distant_reply_ms", 1_000 * 1_000)
    if other in {"unknown", "far"}:
        monkeypatch.setattr(probe, "_connect_once", fail)
    if other != "far":
        monkeypatch.setattr(probe, "NEAR_SECONDS", BOUND_S)
    paused = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
    endpoint = GONE if other == "dead" else f"tcp://127.0.0.1:{paused.getsockname()[1]}"
    place = node(stack, "n1", [member("n1", "tcp://n1.example:7400"), member("n2", endpoint)])
    access = RemoteAccess([place], "--endpoints")

    access.load()

    assert (access.link_seconds == 1_000) == (other == "far")
