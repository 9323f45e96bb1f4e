"""Decides whether a peer has moved to another address, or a copy of its data runs there.

Two processes with the data of one node could elect two leaders in the same term, or confirm entries
that the other one lacks. So only one of them is heard. The process at the address in the log takes
precedence. Another address counts when nothing has come from the logged address for a while.
"""

from typing import NamedTuple

from raftcache.raft.types import ServerId


class _Arrival(NamedTuple):
    """A process that says that it is a peer at another address."""

    endpoint: str
    since_ms: int
    heard_ms: int


class MovedPeers:
    """What was heard of peers at the addresses in the log, and at others.

    Args:
        silence_ms: the time within which every working peer is heard by the leader, or by all nodes
            if there is no leader.
    """

    def __init__(self, silence_ms: int) -> None:
        self._silence_ms = silence_ms
        self._heard_ms: dict[ServerId, int] = {}
        """When the process at the address in the log was heard last."""
        self._arrivals: dict[ServerId, _Arrival] = {}

    def hear(self, peer: ServerId, now_ms: int) -> None:
        """Record a message from the address in the log."""
        self._heard_ms[peer] = now_ms

    def has_moved(self, peer: ServerId, endpoint: str, now_ms: int) -> bool:
        """Record a message from another address; return whether the peer has moved there."""
        since_ms = now_ms
        match self._arrivals.get(peer):
            case _Arrival(known, known_ms, heard_ms) if known == endpoint:
                since_ms = known_ms if now_ms <= heard_ms + self._silence_ms else now_ms
        self._arrivals[peer] = _Arrival(endpoint, since_ms, now_ms)
        last_ms = max(since_ms, self._heard_ms.get(peer, 0))
        return now_ms >= last_ms + self._silence_ms

    def are_two(self, peer: ServerId) -> bool:
        """Return whether both processes have been heard for so long that both must be running."""
        arrival = self._arrivals.get(peer)
        heard_ms = self._heard_ms.get(peer, 0)
        return arrival is not None and heard_ms >= arrival.since_ms + self._silence_ms

    def forget(self, peer: ServerId) -> None:
        """Forget the other address, because this node would not hear the peer at the first one."""
        self._arrivals.pop(peer, None)
