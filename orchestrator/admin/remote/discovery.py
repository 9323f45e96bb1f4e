"""Finds all nodes of a cluster from the endpoints of some of them."""

import socket
import time
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from contextvars import copy_context
from queue import Empty, SimpleQueue
from threading import TIMEOUT_MAX, Thread
from typing import Any, NamedTuple

import msgspec
import zmq

from raftcache.client.client_key import ClientKey
from raftcache.client.connections.shared.connection import Connection
from raftcache.client.connections.shared.wrong_ports import identify
from raftcache.client.requests.response_times import ROUND_TRIPS
from raftcache.common.text.names import in_order
from raftcache.protocol.replies import WRONG_PORT
from raftcache.status import Status, statuses_of

from ...errors import NoCluster, UsageError
from ...progress import within_limit
from ..addresses import parse_address, shown
from ..cluster import ClusterInfo, Members, NodeRecord
from ..observe.probe import NEAR_SECONDS, Prober, Reply, are_near, is_listening
from ..observe.view import ANSWER_SECONDS

OTHERS_SECONDS = 0.1
"""How long to wait for other replies afterwards."""
_CONNECT_SECONDS = 1.0
_SILENT = "does not answer"
_FORBIDDEN = "forbidden: "


class Found(NamedTuple):
    """A cluster whose nodes have answered."""

    state: ClusterInfo
    members: Members
    """The newest configuration that a node knows; empty if no node has joined yet."""
    link_seconds: float
    """The time that the link may need to connect, and to carry a request and its reply."""
    builds: dict[str, str]
    """The build of each node that has answered."""


def discover(endpoints: Sequence[str], prober: Prober, seconds: float = 0) -> Found | None:
    """Ask the nodes at these endpoints for all members; return None if none of them answers.

    The result has the endpoints through which nodes have answered, because an advertised address
    may not be reachable from here. The nodes get at least ``seconds`` to answer.

    Raises:
        UsageError: the nodes belong to different clusters.
    """
    began = time.monotonic()
    statuses = _first_statuses(endpoints, prober, seconds)
    if not statuses:
        return None
    answered = time.monotonic()
    _require_one_cluster(statuses)
    members = prober.query(statuses, "members", max(ANSWER_SECONDS, seconds), OTHERS_SECONDS)
    # Either measurement may be too long, because a node was starting or did not answer.
    link_seconds = min(2 * (answered - began), ROUND_TRIPS * (time.monotonic() - answered))
    newest: Reply = max(
        members.values(),
        key=lambda reply: int(reply["configuration_index"]),
        default={"members": []},
    )
    working = {status.node: endpoint for endpoint, status in statuses.items()}
    told = max(statuses.values(), key=lambda status: bool(status.cluster_id))
    state = ClusterInfo(
        cluster=told.cluster,
        cluster_id=told.cluster_id,
        nodes=_records(newest["members"], working) or _joining(statuses),
    )
    # The nodes that answer first are the nearest. The others may be far from them.
    distant_seconds = told.distant_reply_ms / 1_000
    others = [node.client for node in state.nodes if node.name not in working]
    if distant_seconds > link_seconds and (distant_seconds < NEAR_SECONDS or not are_near(others)):
        link_seconds = distant_seconds
    # Every reply begins with the same fields as a status.
    for status in (*statuses.values(), *statuses_of(members).values()):
        if status.leader is not None:
            state.saw_leader(status.leader.id, status.term or 0)
    builds = {status.node: status.build for status in statuses.values()}
    return Found(state, msgspec.convert(newest, Members), link_seconds, builds)


def _first_statuses(endpoints: Sequence[str], prober: Prober, seconds: float) -> dict[str, Status]:
    """Return the statuses of the nodes that answer first.

    The wait is longer than usual only if some host does not refuse the connection. Connecting takes
    several round trips, so the reply has a time limit of its own.
    """
    deadline = time.monotonic() + seconds
    request = {"op": "status", "id": 0}  # With one id, a late reply still counts.
    replies = prober.ask(endpoints, request, ANSWER_SECONDS, others_seconds=OTHERS_SECONDS)
    left = deadline - time.monotonic()
    may_be_slow = not any(replies.values()) and left > 0 and any(map(is_listening, endpoints))
    if may_be_slow and prober.await_connection(endpoints, left):
        replies = prober.ask(endpoints, request, left, others_seconds=OTHERS_SECONDS)
    return statuses_of(
        {place: reply for place, reply in replies.items() if reply and reply.get("ok")}
    )


def unreachable(endpoints: Iterable[str], source: str, key: ClientKey | None) -> NoCluster:
    """Return the error for a cluster of which no node answers, with the reason for each."""
    found = reasons(endpoints, key)
    if any(_FORBIDDEN in reason for reason in found):  # The reason includes the advice.
        return NoCluster(
            "\n".join([f"the nodes at the addresses in {source} refuse access", *found])
        )
    hint = "check that the nodes run, and that these are their ports for clients"
    if any(_SILENT in reason for reason in found):
        hint += "\na node that has reached limits.clients says so in its log"
        hint += "\nover a slow link, raise --timeout"
    return NoCluster(
        "\n".join([f"no node answers at the addresses in {source}", *found]), hint=hint
    )


def reasons(endpoints: Iterable[str], key: ClientKey | None) -> list[str]:
    """Return for each endpoint why its node does not answer, after another attempt to connect."""
    with ThreadPoolExecutor() as pool:
        # The context has the time limit of the command.
        asked = {
            one: pool.submit(copy_context().run, _why_unreachable, one, key) for one in endpoints
        }
        return [f"{shown(endpoint)}: {reason.result()}" for endpoint, reason in asked.items()]


def _require_one_cluster(statuses: Mapping[str, Status]) -> None:
    # A node that looks for its cluster has no id.
    places = {
        status.cluster_id: endpoint for endpoint, status in statuses.items() if status.cluster_id
    }
    if len(places) > 1:
        where = " and ".join(sorted(map(shown, places.values())))
        raise UsageError(
            f"{where} belong to different clusters; name the nodes of one cluster",
            hint="to move a node to another cluster, stop it, delete its data directory, and start "
            "it with --join",
        )


def _records(members: Sequence[Mapping[str, Any]], working: Mapping[str, str]) -> list[NodeRecord]:
    """Return a record for each name. A node that is being replaced has two members."""
    records: dict[str, NodeRecord] = {}
    for member in sorted(members, key=lambda listed: int(listed["incarnation"])):
        name = str(member["id"])
        client = working.get(name, str(member["client"]))
        votes = member["role"] == "voter" or (name in records and records[name].voter)
        records[name] = _record(name, int(member["incarnation"]), client, str(member["peer"]))
        records[name].voter = votes
    return [records[name] for name in in_order(records)]


def _joining(statuses: Mapping[str, Status]) -> list[NodeRecord]:
    """Return records of nodes that are not members of a cluster yet."""
    return [
        _record(status.node, 0, endpoint, parse_address(endpoint).peer)
        for endpoint, status in statuses.items()
    ]


def _record(name: str, incarnation: int, client: str, peer: str) -> NodeRecord:
    return NodeRecord(name, incarnation, client, peer, parse_address(client).events)


def _why_unreachable(endpoint: str, key: ClientKey | None) -> str:
    """Return why a node does not answer."""
    host, port = parse_address(endpoint)
    try:
        with socket.create_connection((host, port), timeout=within_limit(_CONNECT_SECONDS)):
            pass
    except socket.gaierror:
        return "there is no host with this name"
    except TimeoutError:
        return _SILENT
    except OSError as error:
        return error.strerror or str(error)
    return _refusal(endpoint, key) or f"accepts connections, but {_SILENT} requests of clients"


def _refusal(endpoint: str, key: ClientKey | None) -> str | None:
    """Connect once more; return why that or a request is refused, if it is."""
    wait_ms = within_limit(_CONNECT_SECONDS) * 1_000
    with zmq.Context() as context, closing(Connection(context, endpoint, key=key)) as connection:
        if connection.send(msgspec.msgpack.encode({"op": "status", "id": 1}), wait_ms):
            return _refusal_in(connection.receive() if connection.wait(wait_ms) else None)
        has_ended = connection.has_ended()
        found = _identify(endpoint)
        if found is None and has_ended:
            return connection.failure().replace("key=FILE", "--key FILE")
        return found


def _identify(endpoint: str) -> str | None:
    """Return which other program answers at an endpoint in time. A paused node never does."""
    found: SimpleQueue[str | None] = SimpleQueue()
    Thread(target=lambda: found.put(identify(endpoint)), daemon=True).start()
    with suppress(Empty):
        return found.get(timeout=within_limit(TIMEOUT_MAX))
    return None


def _refusal_in(reply: bytes | None) -> str | None:
    """Return the reason in a reply, if the port or the user is wrong."""
    with suppress(msgspec.DecodeError, UnicodeDecodeError):
        fields = msgspec.msgpack.decode(reply or b"", type=dict)
        if fields.get("error") == "forbidden":
            return f"{_FORBIDDEN}{fields.get('message')}"
    return WRONG_PORT if WRONG_PORT.encode() in (reply or b"") else None
