"""Reads and changes the membership of a running cluster.

Every node forwards these requests to the leader. All of them are idempotent
(docs/internals/administration.md).
"""

import time
from collections.abc import Callable
from contextlib import closing
from typing import Any

import msgspec

from ...errors import NoQuorum, TryAgain, UsageError
from ..access import AdminAccess
from ..cluster import ClusterInfo as ClusterState
from ..observe.probe import Reply

ASK_SECONDS = 10.0
MEMBERS_SECONDS = 0.5
RETRY_SECONDS = 0.05


class Member(msgspec.Struct, frozen=True, kw_only=True):
    """A member of the leader's configuration; a name may occur with two incarnations."""

    id: str
    incarnation: int
    peer: str
    client: str
    role: str
    """``voter`` or ``learner``."""
    joins: bool = False
    """Whether it will become a voter once it has caught up."""
    leaves: bool = False
    """Whether it will be removed at the end of a planned change."""
    joined: bool = True
    """Whether a process has joined as this member."""
    caught_up: bool | None = None
    match: int | None = None
    """The match index of its log; None if it is unknown."""

    @property
    def stays_voter(self) -> bool:
        """Whether it is a voter and will stay one."""
        return self.role == "voter" and not self.leaves


class Members(msgspec.Struct, frozen=True, kw_only=True):
    """The latest configuration of the leader."""

    members: list[Member]
    joint: bool = False
    changing: bool = False
    """Whether a change is in its joint phase, or not committed yet."""
    changed: bool = True
    """False if the requested change had been made before."""

    def of(self, name: str) -> list[Member]:
        """Return all members with this name."""
        return [member for member in self.members if member.id == name]

    @property
    def quiet(self) -> bool:
        """Whether no change is under way."""
        return not self.changing and not any(one.joins or one.leaves for one in self.members)


class AdminClient:
    """Sends admin requests to the nodes of a cluster."""

    def __init__(
        self, admin: AdminAccess, state: ClusterState, running: Callable[[], list[str]]
    ) -> None:
        """Send requests to the nodes that ``running`` returns, the last known leader first."""
        self._admin = admin
        self._state = state
        self._running = running

    def members(self) -> Members:
        """Return the members from the leader.

        Raises:
            NoQuorum: there is no leader.
        """
        deadline = time.monotonic() + ASK_SECONDS
        while True:
            for name in self._nodes():
                reply = self._ask(name, {"op": "members"}, MEMBERS_SECONDS)
                if reply is not None and reply.get("ok") and _leads(reply):
                    return msgspec.convert(reply, Members)
            if time.monotonic() >= deadline:
                raise NoQuorum(
                    "there is no leader, so the members of the cluster can't be read",
                    hint="bin/cluster start   brings back what is down",
                )
            time.sleep(RETRY_SECONDS)

    def change(self, fields: dict[str, Any], seconds: float = ASK_SECONDS) -> Members:
        """Request a change; return once it is committed.

        Raises:
            UsageError: the cluster refused it; nothing was changed.
            TryAgain: it was not committed in time, but may be later. Repeating it is safe.
        """
        deadline = time.monotonic() + seconds
        why = "no node took the request"
        while True:
            for name in self._nodes():
                left = deadline - time.monotonic()
                if left <= 0:
                    break
                timeout_ms = max(1, int(left * 1000))
                reply = self._ask(name, {**fields, "timeout_ms": timeout_ms}, left + 0.25)
                if reply is None:
                    why = f"{name} did not answer"
                    continue
                if reply.get("ok"):
                    return msgspec.convert(reply, Members)
                why = f"{reply.get('message')}"
                if reply.get("error") in {"bad_request", "unsupported", "forbidden"}:
                    raise UsageError(f"the cluster refused: {why}")
                break  # this was the leader's answer, so don't ask other nodes
            if time.monotonic() >= deadline:
                raise TryAgain(f"not committed after {seconds:g} s: {why}")
            time.sleep(RETRY_SECONDS)

    def _nodes(self) -> list[str]:
        led = self._state.leader.node if self._state.leader else None
        return sorted(self._running(), key=lambda name: (name != led, name))

    def _ask(self, name: str, fields: Reply, seconds: float) -> Reply | None:
        """Send a request to one node; return None if there is no reply in time."""
        with closing(self._admin.admin_prober(name)) as prober:
            reply = prober.ask([name], fields, seconds)[name].reply
        leader = (reply or {}).get("leader")
        if isinstance(leader, dict) and reply is not None:
            self._state.saw_leader(str(leader.get("id")), int(reply.get("term") or 0))
        return reply


def _leads(reply: Reply) -> bool:
    leader = reply.get("leader")
    return isinstance(leader, dict) and leader.get("id") == reply.get("node")
