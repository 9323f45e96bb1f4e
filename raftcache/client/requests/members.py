"""The nodes that a client knows: the given endpoints, and the current members. No I/O."""

import math
import os
from collections.abc import Iterable
from socket import gethostname
from typing import Final, Protocol

import msgspec

from raftcache.limits import CLIENT_NAME_MAX

from . import maps
from .listeners import WatchOutage
from .response_times import RoundTrip

REFRESH_MS: Final = 3_000
"""How often a client asks for the members while it sends requests."""
MEMBERS_ID: Final = -1
"""The id of that request. No call waits for its reply."""
_REQUEST: Final = {"op": "members", "id": MEMBERS_ID}

purpose = ""
"""Follows the name of this process. The gateway sets it."""


def client_name() -> str:
    """Return the name by which operators know this process: ``host:pid``."""
    name = f"{gethostname()}:{os.getpid()}{purpose}"
    # A codec would be imported on first use, which needs a free file descriptor.
    return ascii(name)[1:-1][-CLIENT_NAME_MAX:]


class NodeConnection(Protocol):
    """A connection to a node."""

    is_named: bool
    """Whether the node was told who uses this connection."""

    def try_send(self, request: bytes, /) -> bool:
        """Return whether the request was sent."""


class _Member(msgspec.Struct):
    client: str


class KnownNodes(tuple[str, ...]):  # noqa: SLOT001 - a tuple can't have slots
    """The endpoints that a client was given. All its threads and watches share this object."""

    learned: tuple[str, ...] = ()
    """The endpoints of the other members. The client may be unable to reach them."""
    unreachable_leader: str | None = None
    """A node to which the client could not connect while others forwarded its requests there. It
    counts as such until it replies."""
    _ask_at_ms = -math.inf
    _last_stranger: str | None = None

    def __init__(self, _endpoints: Iterable[str]) -> None:
        self.watch_outage = WatchOutage()
        self.round_trip = RoundTrip()

    def ask(self, connection: NodeConnection, leader: str | None, now_ms: float) -> bool:
        """Send a request for the members if it is time, or if ``leader`` is not one of them.

        Call this just before another request is sent: a node answers at once, so that the call
        receives both replies and does not take longer. The first request of a connection is always
        sent, and has the name of the client. Until then the result is False, and the other request
        must wait, although the connection may become ready at any moment.
        """
        is_known = leader in self or leader in self.learned or leader in (None, self._last_stranger)
        if is_known and now_ms < self._ask_at_ms and connection.is_named:
            return True
        request = _REQUEST if connection.is_named else {**_REQUEST, "client": client_name()}
        if connection.try_send(msgspec.msgpack.encode(request)):
            connection.is_named = True
            self._ask_at_ms = now_ms + REFRESH_MS
            self._last_stranger = self._last_stranger if is_known else leader
        return connection.is_named

    def learn(self, reply: maps.Result) -> None:
        """Take the members from a reply, unless the node has no leader and may be out of date."""
        try:
            members = msgspec.convert(reply.get("members"), list[_Member])
        except msgspec.ValidationError:
            return  # an error reply
        if members and (reply.get("leader") is not None or not self.learned):
            endpoints = dict.fromkeys(member.client for member in members)
            self.learned = tuple(
                endpoint
                for endpoint in endpoints
                if endpoint.startswith("tcp://") and endpoint not in self
            )
