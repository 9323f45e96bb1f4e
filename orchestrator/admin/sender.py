"""Sends requests to the nodes of a cluster, by their names, with the transport of the client.

:mod:`raftcache.client.requests.routing` chooses the node, and repeats a request where that is safe.
The threads and the session of ``Client`` are not needed: a command sends one request at a time.
"""

import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from raftcache.client.client_key import ClientKey
from raftcache.client.connections.blocking.transport import BlockingTransport
from raftcache.client.connections.shared.connector import LOOKUP_MS
from raftcache.client.requests import maps
from raftcache.client.requests.clock import now_ms
from raftcache.client.requests.members import NodeConnection
from raftcache.client.requests.response_times import RoutingLimits
from raftcache.client.requests.routing import Action, ErrorReply, Outcome, RoutedCall, Routing, Send
from raftcache.client.requests.specs import RequestSpec
from raftcache.errors import BadRequest, Forbidden, RequestError, TooLarge, Unsupported
from raftcache.limits import TIMEOUT_MS_MAX

from .cluster import LastLeader

INVALID_REQUEST = (BadRequest, Unsupported, TooLarge, Forbidden)
"""Errors of requests that would be refused again."""
RETRY_SECONDS = 0.05

_READ_MS = 1_000
"""How long a node may take for a read before another node is asked, too."""
_READ_MS_MAX = 8_000
"""The same after the nodes were found to be slow."""
_CONNECT_MS = 400
_REPLY_MS = 250
"""How long the reply may take that a node sends at the timeout of a request."""

OnFailure = Callable[[RequestError | None], None]
"""Is called before a request is repeated, with the node's error, or None if it did not reply."""


class Sender:
    """Sends requests until :meth:`close`, first to ``leader``, then in the order of the names.

    After :meth:`set_nodes` with a cluster id, a node gets requests only if it reports this id.
    """

    def __init__(
        self, endpoints: Mapping[str, str], leader: LastLeader | None, key: ClientKey | None = None
    ) -> None:
        self.link_seconds = 0.0
        self.node = ""
        """The node that has last replied to a request, or failed to."""
        self._delay_ms = 0.0
        """How much later than expected the last reply came. A long poll allows for that, because
        routing does not learn from long polls, and would take a slow node for a failed one."""
        self._endpoints: Mapping[str, str] = {}
        self._routing = Routing(list(endpoints.values()), _limits(0), key=key)
        self._transport = BlockingTransport(self._routing, lambda: True)
        self.set_nodes(endpoints, None)
        self.set_leader(leader)

    def close(self) -> None:
        """Close the connections, and drop unsent requests."""
        self._transport.close()

    def connect_ahead(self) -> None:
        """Begin to connect to all nodes. Only the lookup of their hosts is awaited, briefly."""
        deadline_ms = now_ms() + LOOKUP_MS
        for connection in self._transport.connect_ahead(self._endpoints.values()):
            while (pause_ms := connection.resolve()) is not None and now_ms() < deadline_ms:
                time.sleep(pause_ms / 1_000)

    def set_link_seconds(self, seconds: float) -> None:
        """Allow for a link that needs this time to connect, and for a request and its reply."""
        self.link_seconds = seconds
        self._routing.options = self._routing.response_times.options = _limits(seconds * 1_000)

    def set_leader(self, leader: LastLeader | None) -> None:
        """Send the next request to this node first."""
        self._routing.leader = None if leader is None else self._endpoints.get(leader.node)

    def set_nodes(self, endpoints: Mapping[str, str], cluster_id: str | None) -> None:
        """Use these nodes from now on, also for the request in progress."""
        self._routing.cluster_id = cluster_id
        if endpoints != self._endpoints:
            self._endpoints = endpoints
            self._routing.replace_endpoints([endpoints[name] for name in sorted(endpoints)])

    @property
    def foreign(self) -> set[str]:
        """The endpoints at which nodes of another cluster have answered."""
        return self._transport.foreign

    def send(
        self, spec: RequestSpec[Any], seconds: float, on_failure: OnFailure = lambda _: None
    ) -> maps.Result:
        """Send a request until a node completes it, and return the reply.

        Raises:
            RequestError: the request failed. The attribute ``node`` is None if no node has said
                why.
        """
        wait_ms = spec.fields.get("wait_ms", 0)
        call = _RestrictedCall(
            self._routing,
            spec.kind,
            now_ms() + seconds * 1_000,
            any_node=spec.op == "watch",
            hold_ms=wait_ms and wait_ms + self._delay_ms,
            on_failure=on_failure,
        )
        try:
            reply = self._transport.send(call, spec.op, spec.fields)
        except RequestError as error:
            if error.node is None and not call.in_doubt and call.refusal is not None:
                raise call.refusal from None
            raise
        finally:
            names = {endpoint: name for name, endpoint in self._endpoints.items()}
            self.node = names.get(call.endpoint, call.endpoint)
        if call.taken_ms > wait_ms:
            self._delay_ms = min(call.taken_ms - wait_ms, _READ_MS_MAX)
        self._routing.leader = self._endpoints.get(leader_name(reply) or "")
        if self._routing.leader is not None and call.endpoint in self._routing.endpoints:
            self._routing.prefer(call.endpoint)  # also if its reply was late
        return reply


def _limits(link_ms: float) -> RoutingLimits:
    """Return when a request moves on to another node. Only its deadline makes it fail."""
    return RoutingLimits(
        connect_ms=_CONNECT_MS + link_ms,
        silence_ms=_READ_MS + link_ms,
        silence_ms_min=_READ_MS + link_ms,
        silence_ms_max=_READ_MS_MAX + link_ms,
    )


@dataclass
class _RestrictedCall(RoutedCall):
    """A call that asks only the given endpoints, and gives a node the whole time of an attempt.

    The addresses that nodes advertise may be unreachable, or belong to another kind of socket.
    """

    on_failure: OnFailure = lambda _: None
    endpoint: str = ""
    """The endpoint of the last outcome."""
    taken_ms: float = 0
    """How long that outcome took."""
    refusal: RequestError | None = None
    """The last error that a node has replied with."""

    def ask_for_members(self, connection: NodeConnection, now_ms: float) -> bool:
        """Ask only to name this client, because the caller knows the members."""
        return connection.is_named or super().ask_for_members(connection, now_ms)

    def next_step(self, now_ms: float) -> Action:
        self.routing.nodes.learned = ()
        if self.routing.leader not in self.routing.endpoints:
            self.routing.leader = None
        step = super().next_step(now_ms)
        if not isinstance(step, Send):
            return step
        timeout_ms = max(1, int(min(step.answer_by_ms - now_ms, TIMEOUT_MS_MAX)))
        return Send(step.endpoint, step.connect_by_ms, step.answer_by_ms + _REPLY_MS, timeout_ms)

    def settle(self, now_ms: float, outcome: Outcome, endpoint: str) -> bool:
        self.endpoint = endpoint
        self.taken_ms = now_ms - self._sent_ms.get(endpoint, now_ms)
        if super().settle(now_ms, outcome, endpoint):
            return True
        error = outcome.error if isinstance(outcome, ErrorReply) else None
        if error is not None:
            self.refusal = error
            self.routing.on_trouble(endpoint, now_ms)  # so that another node is asked next
        if now_ms < self.deadline_ms:
            self.on_failure(error)
        return False


def leader_name(reply: maps.Result) -> str | None:
    """Return the name of the leader according to a reply."""
    leader = reply.get("leader")
    return str(leader.get("id")) if isinstance(leader, dict) else None


def reason_of(error: RequestError) -> str:
    """Return the message of a node's error, without its code."""
    return error.reason.removeprefix(f"{error.code}: ")
