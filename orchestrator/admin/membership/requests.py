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
from ...progress import Deadline
from ..access import ClusterAccess, current_view
from ..cluster import ClusterInfo, Members
from ..observe.election_wait import allow_for_election
from ..sender import INVALID_REQUEST, RETRY_SECONDS, leader_name, reason_of
from .transfer import transfer_from

ASK_SECONDS = 10.0


class MembershipRequests:
    """The requests of a membership change. All are idempotent."""

    def __init__(self, cluster: ClusterAccess, state: ClusterInfo, seconds: float = 0) -> None:
        self._cluster = cluster
        self._state = state
        self.has_timeout = seconds > 0
        """Whether the user has set the time limit, so that no election extends it."""
        self.seconds = max(ASK_SECONDS + state.extra_seconds, seconds)
        """The time limit of each request, without the time that a slow link needs."""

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
        raise Unfinished(f"not committed after {self.seconds:g} s, but it may be later: {why}")

    def transfer_leadership_from(self, leaving: list[str]) -> None:
        """Try to transfer the leadership to a node that stays."""
        transfer_from(self._cluster, self._state, leaving)

    def _attempts(self, link_seconds: float) -> Iterator[float]:
        """Yield the remaining seconds before each attempt. A removed leader causes an election."""
        seconds = self.seconds + link_seconds
        deadline = Deadline(seconds if self.has_timeout else None, seconds)
        while (left := deadline.left) > 0:
            yield left
            time.sleep(RETRY_SECONDS)
            if deadline.left < seconds / 2:  # Not earlier, because silent nodes delay the view.
                allow_for_election(deadline, current_view(self._cluster, self._state))
