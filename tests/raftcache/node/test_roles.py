"""Every operation with every role."""

from typing import get_args

import msgspec
import pytest

from orchestrator.verification.simulation.world.calls import routing_id
from raftcache.common.formats.key_files import ClientRole
from raftcache.node.interfaces import ADMIN_SOCKET, CLIENT_SOCKET
from raftcache.protocol.schema import OPERATION_WIRES, REQUEST_WIRES
from raftcache.protocol.senders import AuthenticatedClient
from raftcache.store.collections.actions import Pop
from tests.support.protocol_page import examples
from tests.support.simulated_nodes import elected

READING = {"get", "stat", "range", "next_job", "watch", "ping", "status", "members", "hash"}
READING |= {"redis_report", "redis_subscriptions"}
READING |= {"redis_cursor", "redis_script", "redis_list", "redis_restore", "inspect"}
READING |= {"collection_read", "get_many"}
WRITING = {"set", "delete", "delete_range", "incr", "expire", "batch", "txn", "group"}
WRITING |= {
    "incr_float",
    "append",
    "copy",
    "set_deadline",
    "mark",
    "collection",
    "claim_job",
    "redis_script_flush",
    "redis_hold",
    "redis_workers",
    "redis_transaction",
}
SESSIONS = {"session_open", "session_keepalive", "session_close"}
ALLOWED = {
    None: set(),
    "read": READING,
    "write": READING | WRITING | SESSIONS,
    "admin": set(REQUEST_WIRES),
}
"""Written down from the manual, so that a wrong role of an operation is noticed. None: revoked."""
ENCODINGS = [msgspec.json.encode, msgspec.msgpack.encode]
REQUESTS = {
    **{one.op: one.request for one in reversed(examples()) if not one.reply.get("error")},
    "batch": {"op": "batch", "ops": [{"op": "set", "key": "k", "value": "v"}]},
    "group": {"op": "group", "do": [{"op": "group", "do": [{"op": "delete", "key": "k"}]}]},
    "collection": {"op": "collection", "key": "k", "type": "list", "action": Pop()},
    "watch": {"op": "watch", "key": "k", "wait_ms": 0},
}
"""A valid request for each operation."""


def is_allowed(cluster, node, role, body, socket=CLIENT_SOCKET):
    """Send a request with a credential of this role ("": with none); return if it is allowed."""
    client = routing_id(len(cluster.calls) + 1)
    if role != "":
        client = AuthenticatedClient(client)
        client.role = role
    call = cluster.send(node, [client, b"", body], socket=socket)
    cluster.run_until(lambda: call.done)
    error, message = call.reply.get("error"), call.reply.get("message", "")
    if error == "unauthorized" or (error == "forbidden" and "role" in message):
        assert call.reply["applied"] == "no"
        assert role == "" or (error == "unauthorized") == (role is None)
        return False
    return True


def with_role(client_role):
    """Return a cluster whose clients have this role (None: that of their credential)."""
    cluster, leader, (follower, _) = elected()
    for name in cluster.names:
        cluster.process(name).server.client_role = client_role
    return cluster, leader, follower


@pytest.mark.completeness
def test_every_role_and_every_operation_is_tested():
    assert set(ALLOWED) == {None, *get_args(ClientRole)}
    assert set(REQUESTS) == set(REQUEST_WIRES)


@pytest.mark.parametrize("encode", ENCODINGS, ids=["json", "msgpack"])
@pytest.mark.parametrize("role", ALLOWED)
def test_a_credential_allows_exactly_the_operations_of_its_role(role, encode):
    cluster, leader, follower = with_role(None)

    for node in (leader, follower):
        for op in sorted(REQUESTS.keys() - ALLOWED[role]):
            assert not is_allowed(cluster, node, role, encode(REQUESTS[op])), op
    assert len(cluster.process(leader).server.raft.state.configurations) == 1
    assert cluster.process(leader).server.store.store_rev == 0

    for op in sorted(ALLOWED[role]):
        assert is_allowed(cluster, follower, role, encode(REQUESTS[op])), op


@pytest.mark.slow
@pytest.mark.parametrize("encode", ENCODINGS, ids=["json", "msgpack"])
@pytest.mark.parametrize("op", OPERATION_WIRES)
def test_the_role_read_cannot_write_in_a_batch_or_with_options(op, encode):
    cluster, leader, _ = with_role(None)
    get, numbered = {"op": "get", "key": "k"}, {"session": 1, "seq": 1}
    plain = {name: value for name, value in REQUESTS[op].items() if name != "id"}
    variants = [plain]
    if op not in READING:
        variants += [plain | numbered, plain | {"fence": {"key": "k", "create_rev": 1}}]
    if op in {"set", "incr"}:
        variants += [plain | {"ttl_ms": 1_000}]
    if op == "set":
        variants += [plain | {"ttl_ms": 1_000, "sliding": True}, plain | {"if_mod_rev": 0}]

    for one in variants:
        for request in (
            one,
            one | {"read": "local"},
            {"op": "batch", "ops": [one]},
            {"op": "batch", "ops": [get, one, get]},
            {"op": "batch", "ops": [get, one], "read": "local"},
        ):
            assert is_allowed(cluster, leader, "read", encode(request)) == (op in READING), request


@pytest.mark.parametrize(
    ("client_role", "socket", "role"),
    [
        ("write", CLIENT_SOCKET, "write"),
        ("admin", CLIENT_SOCKET, "admin"),
        ("write", ADMIN_SOCKET, "admin"),
        (None, ADMIN_SOCKET, "admin"),
        (None, CLIENT_SOCKET, None),
    ],
)
def test_a_client_without_a_credential_has_the_role_of_its_socket(client_role, socket, role):
    cluster, _, follower = with_role(client_role)

    allowed = {
        op
        for op, request in sorted(REQUESTS.items())
        if is_allowed(cluster, follower, "", msgspec.json.encode(request), socket)
    }

    assert allowed == ALLOWED[role]


@pytest.mark.parametrize(("role", "error"), [("write", "forbidden"), ("admin", None)])
def test_only_clients_with_the_role_admin_may_administer(role: str, error: str | None) -> None:
    cluster, leader, (follower, _) = elected()
    for node in (leader, follower):
        cluster.process(node).server.client_role = role

        reply = cluster.ask(node, "snapshot")
        assert (reply.get("error"), reply["ok"]) == (error, error is None)

        assert cluster.ask(node, "set", key=b"k", value=b"v")["ok"]


def test_a_follower_forwards_administration_to_the_leader() -> None:
    cluster, leader, (follower, _) = elected()
    cluster.process(follower).server.client_role = "admin"

    reply = cluster.ask(follower, "leader_transfer", to=follower)

    assert reply["ok"], reply
    assert cluster.process(leader).server.client_role == "write"
