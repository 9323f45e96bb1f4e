"""Watches keys for the command line, across failures of nodes.

A watch is a long poll at one node, which answers from its applied entries. Each reply has the next
revision, so the watch can continue at any other node without missing or repeating a change. If
changes are no longer available, an error is raised.
"""

import math
import time
from collections.abc import Callable, Iterator
from typing import Any

from raftcache.client.requests.codec import events_of
from raftcache.client.requests.routing import Kind
from raftcache.errors import Compacted, RequestError

from ...errors import CheckFailed, OrchestratorError, UsageError
from ..cluster import ClusterInfo
from ..observe.probe import Reply
from ..sender import INVALID_REQUEST, RETRY_SECONDS, reason_of
from .client import TIMEOUT_SECONDS, OneShotClient

WAIT_MS = 2_000
"""Duration of a long poll."""


class WatchStream:
    """Follows the changes of one key, or of all with a prefix.

    Args:
        shot: sends the requests; the caller closes it.
        load: returns the present state of the cluster, because its nodes may change.
        fields: the key or prefix, as fields of the request.
        from_rev: the first revision; None for the next change.
        note: gets messages for the user.
        explain: returns why no node answers.
    """

    def __init__(
        self,
        shot: OneShotClient,
        load: Callable[[], ClusterInfo],
        fields: dict[str, Any],
        *,
        from_rev: int | None,
        note: Callable[[str], None],
        explain: Callable[[], str],
    ) -> None:
        self._shot = shot
        self._load = load
        self._fields: dict[str, Any] = {"op": "watch", **fields, "wait_ms": WAIT_MS}
        """The next poll."""
        if from_rev is not None:
            self._fields["from_rev"] = from_rev
        self._note = note
        self._explain = explain
        self._node = ""
        self._report_silence_at: float | None = None
        """None: the last poll has succeeded. Infinite: the silence has been reported."""

    def begin(self) -> int:
        """Determine and return the first revision.

        Raises:
            OrchestratorError: as for :meth:`OneShotClient.read`.
        """
        if "from_rev" not in self._fields:
            self._on_reply(self._shot.read(**self._fields | {"wait_ms": 0}))
        return int(self._fields["from_rev"])

    def events(self) -> Iterator[dict[str, Any]]:
        """Yield every change from the first revision on, without an end.

        Raises:
            CheckFailed: some of the changes are no longer stored.
            UsageError: the request is invalid.
        """
        self.begin()
        while True:
            try:
                reply = self._shot.sender.send(self._fields, Kind.READ, math.inf, self._on_failure)
            except Compacted as error:
                raise _compacted(error.extra["oldest"], self._fields["from_rev"]) from error
            except INVALID_REQUEST as error:
                raise UsageError(reason_of(error)) from error
            except RequestError as error:
                self._on_failure(error)
                time.sleep(RETRY_SECONDS)
            else:
                self._on_reply(reply)
                yield from events_of(reply)

    def _on_reply(self, reply: Reply) -> None:
        node = self._shot.sender.node
        if self._node not in {"", node}:
            self._note(f"{self._node} does not answer any more: continues at {node}")
        if self._report_silence_at == math.inf:
            self._note(f"{node} answers again: the watch continues")
        self._node, self._report_silence_at = node, None
        self._fields["from_rev"] = reply["next_rev"]

    def _on_failure(self, error: RequestError | None) -> None:
        if error is not None and "next_rev" in error.extra:  # from a node that stops
            self._fields["from_rev"] = error.extra["next_rev"]
        self._shot.set_state(self._load())
        if self._report_silence_at is None:
            self._report_silence_at = time.monotonic() + TIMEOUT_SECONDS
        elif time.monotonic() > self._report_silence_at:
            self._note(f"{self._explain()}\nthe watch continues as soon as a node answers")
            self._report_silence_at = math.inf


def _compacted(oldest: int, wanted: int) -> OrchestratorError:
    return CheckFailed(
        f"compacted: the changes from revision {wanted} to {oldest - 1} are no longer stored, so "
        "some may have been missed",
        hint=(
            "bin/cluster keys --values              shows the present values\n"
            f"bin/cluster watch --from-rev {oldest:<10} begins at the oldest stored change"
        ),
    )
