"""Reads and changes the membership of a running cluster.

Every node forwards these requests to the leader. All of them are idempotent
(docs/internals/administration.md).
"""

import time
from collections.abc import Iterator
from contextlib import closing, suppress
from typing import Any

import msgspec

from raftcache.client.requests.routing import Kind
from raftcache.client.requests.specs import RequestSpec, ask
from raftcache.common.text.program import PROGRAM
from raftcache.errors import RequestError

from ...errors import NoQuorum, Unfinished, UsageError
from ...progress import LAST_REQUEST_SECONDS
from ..access import ClusterAccess, current_view
from ..cluster import ClusterInfo, Members
from ..observe.election_wait import LeaderWait
from ..sender import INVALID_REQUEST, RETRY_SECONDS, leader_name, reason_of
from .transfer import transfer_from

ASK_SECONDS = 10.0


class MembershipRequests:
    """The requests of a membership change. All are idempotent."""

    def __init__(
        self, cluster: ClusterAccess, state: ClusterInfo, timeout: float | None = None
    ) -> None:
        self._cluster = cluster
        self._state = state
        self.timeout = timeout
        """The time limit that the user has set. A leader gets at least the usual time to answer,
        unless a ``time_limit`` ends earlier."""

    def members(self) -> Members:
        """Return the members from the leader.

        Raises:
            NoQuorum: there is no leader.
        """
        with closing(self._cluster.admin_sender(self._state)) as sender:
            for left in self._attempts(sender.link_seconds):
                with suppress(RequestError):
                    reply = sender.send(ask("members"), left)
                    self._state.saw_leader(leader_name(reply), reply["term"])
                    if leader_name(reply) == reply["node"]:
                        return msgspec.convert(reply, Members)
        raise NoQuorum(
            "there is no leader, so the members of the cluster can't be read",
            hint=f"{PROGRAM} status   says why, and what helps",
        )

    def commit(self, fields: Any) -> Members:
        """Request a change; return once it is committed.

        It is repeated while another is under way.

        Raises:
            UsageError: the cluster refused the change; nothing was changed.
            Unfinished: the change was not committed in time, but may be later. Repeating it is
                safe.
        """
        spec = RequestSpec(fields["op"], fields, Kind.MUTATION, dict)
        why = "no node took the request"
        began = time.monotonic()
        with closing(self._cluster.admin_sender(self._state)) as sender:
            for left in self._attempts(sender.link_seconds):
                try:
                    reply = sender.send(spec, left)
                except INVALID_REQUEST as error:
                    raise UsageError(f"the cluster refused: {reason_of(error)}") from error
                except RequestError as error:
                    if sender.node:
                        why = reason_of(error) if error.node else f"{sender.node} did not answer"
                else:
                    self._state.saw_leader(leader_name(reply), reply["term"])
                    return msgspec.convert(reply, Members)
        seconds = time.monotonic() - began
        raise Unfinished(f"not committed after {seconds:.0f} s, but it may be later: {why}")

    def transfer_leadership_from(self, leaving: list[str]) -> None:
        """Try to transfer the leadership to a node that stays."""
        transfer_from(self._cluster, self._state, leaving)

    def _attempts(self, link_seconds: float) -> Iterator[float]:
        """Yield the seconds for each attempt.

        The command has seen a leader, but may lose it: a removed leader causes an election.
        """
        usual = ASK_SECONDS + self._state.extra_seconds + link_seconds
        wait = LeaderWait(usual, self.timeout)
        while True:
            # Half of the time, so that an election is seen early, and its winner can answer.
            yield max(min(wait.deadline.left, usual / 2), LAST_REQUEST_SECONDS)
            time.sleep(RETRY_SECONDS)
            view = current_view(self._cluster, self._state)
            if view.assess().leader:
                wait.deadline.extend(max(usual, (self.timeout or 0) + link_seconds))
            if not wait.continues(view):
                return
            wait.report(view)
