"""Replaces the ZeroMQ connection of a gateway's client to a node.

It has the part of ``raftcache.client.connections.shared.connection.Connection`` that the asyncio
client uses. Like that class, it connects once, and accepts requests only after the handshake.
"""

import re
from collections import deque
from functools import partial
from typing import Final

from raftcache.node.interfaces import CLIENT_SOCKET
from raftcache.operations import HELD_PREFIX

from ..world.process import Process
from .gateway import GatewayProcess
from .tcp import Pipe

CONNECT_US: Final = 5_000_000
"""After this time, a connection that has not reached its node ends."""
HELD_KEY_PREFIX: Final = re.compile(re.escape(HELD_PREFIX) + rb"\w+/")
"""The part of the key of an unacknowledged pop that identifies its gateway."""


class NodeConnection:
    """A connection from a gateway's process to the node at ``endpoint``."""

    is_named = False

    def __init__(self, owner: GatewayProcess, endpoint: str) -> None:
        self.endpoint = endpoint
        self.is_broken = False
        """Whether all frames are lost. The gateway may not know that yet."""
        self._owner = owner
        self._cluster = cluster = owner.cluster
        self._to_node = Pipe(cluster, owner.gateway.to_nodes)
        self._from_node = Pipe(cluster, owner.gateway.from_nodes)
        self._node: Process | None = None
        self._frames: deque[bytes] = deque()
        self._is_ready = self._has_ended = False
        sockets = owner.loop.sockets
        self.descriptors = (len(sockets), len(sockets) + 1)
        """One signals frames, and the other the end."""
        sockets += [self, None]
        self._routing_id = b"gateway-%d" % len(cluster.connections)
        cluster.connections[self._routing_id] = self
        self._to_node.send(self._accept)
        cluster.scheduler.after(CONNECT_US, self._end_unless_accepted)

    def break_off(self, unnoticed_us: int) -> None:
        """Lose all frames from now on. The connection is half-open until the gateway notices."""
        self.is_broken = True
        self._owner.breaks_us.append(self._cluster.scheduler.now_us)
        self._cluster.scheduler.after(unnoticed_us, self.end)

    def end(self) -> None:
        """Tell the client that the connection has ended."""
        self.is_broken = self._has_ended = True
        self._owner.loop.signal(self.descriptors[1])

    # The node's side

    def on_reply(self, reply: bytes) -> None:
        """Send a reply of the node to the gateway."""
        self._from_node.send(partial(self._receive, reply))

    def on_exit(self, process: Process) -> None:
        """End the connection if it leads to this process."""
        if process is self._node:
            self._from_node.send(self.end)

    def _accept(self) -> None:
        hosts = self._cluster.hosts.values()
        host = next(host for host in hosts if host.member.client_endpoint == self.endpoint)
        if host.process is None or not host.is_running:
            self._from_node.send(self.end)
            return
        self._node = host.process
        # A paused node does not complete the handshake.
        host.process.guarded(partial(self._from_node.send, self._become_ready))

    def _end_unless_accepted(self) -> None:
        if self._node is None:
            self.end()

    def _become_ready(self) -> None:
        self._is_ready = True
        self._owner.loop.signal(self.descriptors[0])

    def _deliver(self, request: bytes) -> None:
        if self._node is not None and not self.is_broken:
            self._node.on_client(CLIENT_SOCKET, [self._routing_id, b"", request])

    def _receive(self, reply: bytes) -> None:
        if not self.is_broken:
            self._cluster.record.event(reply)
            self._frames.append(reply)
            self._owner.loop.signal(self.descriptors[0])

    # The client's side

    def try_send(self, request: bytes) -> bool:
        """Send a request if the connection is ready."""
        if self._has_ended or not self._is_ready:
            return False
        self._owner.held_key_prefixes.update(HELD_KEY_PREFIX.findall(request))
        self._to_node.send(partial(self._deliver, bytes(request)))
        return True

    def receive(self) -> bytes | None:
        """Return the next reply, if one has arrived."""
        return self._frames.popleft() if self._frames else None

    def has_work(self, *, sending: bool) -> bool:
        """Return whether there is a reply or, with ``sending``, whether a request can be sent."""
        return bool(self._frames) or (sending and self._is_ready and not self._has_ended)

    def has_ended(self) -> bool:
        """Return whether the client can know that the connection has ended."""
        return self._has_ended

    def close(self) -> None:
        """Close the connection. Requests that were sent still arrive."""
        self._has_ended = True
        self._to_node.send(self.end)

    def resolve(self) -> None:
        """Do nothing, because endpoints have no host names."""

    def is_overdue(self) -> bool:
        """Return False, because hosts never move."""
        return False

    def failure(self) -> str:
        """Return why a request could not be sent."""
        return "no connection"

    delay = failure
