"""Reads and changes the membership of a running cluster.

Every node forwards these requests to the leader. All of them are idempotent
(docs/internals/administration.md).
"""

import time
from contextlib import closing, suppress
from typing import Any

import msgspec

from raftcache.client.requests.routing import Kind
from raftcache.client.requests.specs import RequestSpec, ask
from raftcache.errors import RequestError
from raftcache.process.program import PROGRAM

from ...errors import NoQuorum, TryAgain, UsageError
from ..access import ClusterAccess
from ..cluster import ClusterInfo
from ..sender import INVALID_REQUEST, RETRY_SECONDS, leader_name, reason_of

ASK_SECONDS = 10.0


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


def read_members(cluster: ClusterAccess, state: ClusterInfo) -> Members:
    """Return the members from the leader.

    Raises:
        NoQuorum: there is no leader.
    """
    deadline = time.monotonic() + ASK_SECONDS
    with closing(cluster.admin_sender(state)) as sender:
        while (left := deadline - time.monotonic()) > 0:
            with suppress(RequestError):
                reply = sender.send(ask("members"), left)
                state.saw_leader(leader_name(reply), reply["term"])
                if leader_name(reply) == reply["node"]:
                    return msgspec.convert(reply, Members)
            time.sleep(RETRY_SECONDS)
    raise NoQuorum(
        "there is no leader, so the members of the cluster can't be read",
        hint=f"{PROGRAM} start   brings back what is down",
    )


def change_members(cluster: ClusterAccess, state: ClusterInfo, fields: dict[str, Any]) -> Members:
    """Request a change; return once it is committed. It is repeated while another is under way.

    Raises:
        UsageError: the cluster refused it; nothing was changed.
        TryAgain: it was not committed in time, but may be later. Repeating it is safe.
    """
    deadline = time.monotonic() + ASK_SECONDS
    why = "no node took the request"
    with closing(cluster.admin_sender(state)) as sender:
        while (left := deadline - time.monotonic()) > 0:
            try:
                reply = sender.send(RequestSpec(fields["op"], fields, Kind.MUTATION, dict), left)
            except INVALID_REQUEST as error:
                raise UsageError(f"the cluster refused: {reason_of(error)}") from error
            except RequestError as error:
                if sender.node:
                    why = reason_of(error) if error.node else f"{sender.node} did not answer"
                time.sleep(RETRY_SECONDS)
            else:
                state.saw_leader(leader_name(reply), reply["term"])
                return msgspec.convert(reply, Members)
    raise TryAgain(f"not committed after {ASK_SECONDS:g} s: {why}")
