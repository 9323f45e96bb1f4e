"""Follows the changes of keys at the leader, also through failovers and outages."""

import asyncio
from collections.abc import Collection
from typing import Final, NamedTuple

from raftcache.client import raw
from raftcache.client.raw import Event, Operation, Result
from raftcache.errors import Compacted, RequestError
from raftcache.operations import DatabaseEvent, Notification

from .backend import Backend

POLL_TIMEOUT_MS: Final = 1_000
"""How long a long poll waits for changes. If a node hangs or is partitioned, a watch takes about
this long to switch to another node."""
RETRY_SECONDS: Final = 0.05


class Changes(NamedTuple):
    """What has happened in the revisions before ``next_rev``."""

    events: list[Event]
    notifications: list[Notification]
    next_rev: int

    def up_to(self, last_rev: int) -> "Changes":
        """Leave out later revisions. All gaps stay, because only their ends are known."""
        events = [event for event in self.events if event["rev"] <= last_rev]
        notifications = [
            (min(rev, last_rev), database, event, key)
            for rev, database, event, key in self.notifications
            if rev <= last_rev or key is None
        ]
        return Changes(events, notifications, last_rev + 1)


class Watch:
    """A watch on the leader, with the revision at which it continues.

    ``keys`` selects what is watched, with the request field ``key`` or ``prefix``.
    """

    def __init__(self, backend: Backend, keys: Operation) -> None:
        self.next_rev = 0
        """The next revision to handle, which the owner advances. It is 0 before the start."""
        self._backend = backend
        self._keys = keys
        self._cluster_id = ""

    async def present_rev(self) -> int:
        """Return a revision after all writes that were acknowledged before the call.

        Raises:
            RequestError: No majority has answered.
        """
        return int((await self._request({}, 0))["next_rev"])

    async def poll(
        self, timeout_ms: int = POLL_TIMEOUT_MS, notify: Collection[DatabaseEvent] = ()
    ) -> Changes:
        """Return the events from ``next_rev`` on, and the notifications that ``notify`` selects.

        Raises:
            Compacted: Some events are gone.
            RequestError: No node has answered.
        """
        fields: Operation = {"from_rev": self.next_rev}
        if notify:
            fields["notify"] = list(notify)
        reply = await self._request(fields, timeout_ms)
        return Changes(reply["events"], reply.get("notifications", []), reply["next_rev"])

    async def _request(self, fields: Operation, timeout_ms: int) -> Result:
        seconds = self._backend.seconds + timeout_ms / 1_000
        try:
            reply = await raw.poll(self._backend.client, self._keys | fields, timeout_ms, seconds)
        except Compacted:
            raise
        except RequestError:
            await asyncio.sleep(RETRY_SECONDS)  # The caller will try again.
            raise
        former = self._cluster_id
        self._cluster_id = reply.get("cluster_id", "")
        if former and former != self._cluster_id:
            raise Compacted("a new cluster has replaced the watched cluster", oldest=1)
        return reply
