"""Watches keys for the command line, across failures of nodes.

The cursor of the client library builds the polls, and continues at any node without missing or
repeating a change. This module tells the user about failures.
"""

import math
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any

from raftcache.client.requests import maps
from raftcache.client.requests.specs import RequestSpec
from raftcache.client.watch import HOLD_MS, Cursor
from raftcache.common.text.program import PROGRAM
from raftcache.errors import Compacted, RequestError

from ...errors import CheckFailed, OrchestratorError, UsageError
from ..cluster import ClusterInfo
from ..sender import INVALID_REQUEST, RETRY_SECONDS, reason_of
from .client import TIMEOUT_SECONDS, OneShotClient


@dataclass
class WatchStream:
    """Follows the changes of one key, or of all with a prefix.

    Args:
        client: sends the requests; the caller closes it.
        load: returns the present state of the cluster, because its nodes may change.
        cursor: the watched keys, and the first revision.
        note: gets messages for the user.
        explain: returns why no node answers.
    """

    client: OneShotClient
    load: Callable[[], ClusterInfo]
    cursor: Cursor[bytes]
    note: Callable[[str], None]
    explain: Callable[[], str]
    _node: str = ""
    _cluster_id: str | None = None
    _report_silence_at: float | None = None
    """None: the last poll has succeeded. Infinite: the silence has been reported."""

    def begin(self) -> int:
        """Determine and return the first revision.

        Raises:
            OrchestratorError: as for :meth:`OneShotClient.send`.
        """
        if self.cursor.next_rev is None:
            poll = self.cursor.request(0)
            poll.read(self.client.send(poll))
            self._on_reply()
        self._require_same_cluster(self.client.cluster_id)
        assert self.cursor.next_rev is not None, "each reply has the next revision"
        return self.cursor.next_rev

    def events(self) -> Iterator[maps.Event]:
        """Yield every change from the first revision on, without an end.

        Raises:
            CheckFailed: some of the changes are no longer stored, or the cluster was replaced.
            UsageError: the request is invalid.
        """
        self.begin()
        while True:
            poll = self.cursor.request(HOLD_MS)
            try:
                reply = self.client.sender.send(poll, math.inf, partial(self._on_failure, poll))
                self._require_same_cluster(reply.get("cluster_id"))
                events = poll.read(reply)
            except Compacted as error:
                raise _compacted(error.extra["oldest"], poll.fields["from_rev"]) from error
            except INVALID_REQUEST as error:
                raise UsageError(reason_of(error)) from error
            except RequestError as error:
                self._on_failure(poll, error)
                time.sleep(RETRY_SECONDS)
            else:
                self._on_reply()
                yield from events

    def _require_same_cluster(self, cluster_id: str | None) -> None:
        """End the watch at another cluster than the first: its revisions have other meanings."""
        self._cluster_id = self._cluster_id or cluster_id
        if cluster_id and cluster_id != self._cluster_id:
            raise CheckFailed(
                "compacted: a new cluster has replaced the watched cluster, so changes may "
                "have been missed",
                hint=f"{PROGRAM} keys --values   shows the present values; then watch again",
            )

    def _on_reply(self) -> None:
        node = self.client.sender.node
        if self._node not in {"", node}:
            self.note(f"{self._node} does not answer any more: continues at {node}")
        if self._report_silence_at == math.inf:
            self.note(f"{node} answers again: the watch continues")
        self._node = node
        self._report_silence_at = None

    def _on_failure(self, poll: RequestSpec[Any], error: RequestError | None) -> None:
        if error is not None and "next_rev" in error.extra:  # from a node that stops
            self.cursor.next_rev = error.extra["next_rev"]
            poll.fields["from_rev"] = self.cursor.next_rev  # the sender repeats this poll
        self.client.set_state(self.load())
        self._require_same_cluster(self.client.cluster_id)
        if self._report_silence_at is None:
            self._report_silence_at = (
                time.monotonic() + TIMEOUT_SECONDS + self.client.sender.link_seconds
            )
        elif time.monotonic() > self._report_silence_at:
            self.note(f"{self.explain()}\nthe watch continues as soon as a node answers")
            self._report_silence_at = math.inf


def _compacted(oldest: int, wanted: int) -> OrchestratorError:
    return CheckFailed(
        f"compacted: the changes from revision {wanted} to {oldest - 1} are no longer stored, so "
        "some may have been missed",
        hint=(
            f"{PROGRAM} keys --values              shows the present values\n"
            f"{PROGRAM} watch --from-rev {oldest:<10} begins at the oldest stored change"
        ),
    )
