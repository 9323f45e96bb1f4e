"""Watches keys for the command line, across failures of nodes.

A watch is a long poll at one node, which answers from its applied entries. Each reply has the next
revision, so the watch can continue at any other node without missing or repeating a change. If
changes are no longer available, an error is raised.
"""

import time
from collections.abc import Callable, Iterator
from typing import Any

from raftcache.client.requests.codec import events_of

from ...errors import CheckFailed, NoCluster, OrchestratorError, TryAgain, UsageError
from ..cluster import ClusterInfo as ClusterState
from ..observe.probe import Reply
from .client import INVALID_REQUEST, RETRY_SECONDS, TIMEOUT_SECONDS, OneShotClient

WAIT_SECONDS = 2.0
"""Duration of a long poll; a node that does not answer then is considered silent."""
ANSWER_SECONDS = 1.0
"""Additional time for the reply."""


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
        load: Callable[[], ClusterState],
        fields: dict[str, Any],
        *,
        from_rev: int | None,
        note: Callable[[str], None],
        explain: Callable[[], str],
    ) -> None:
        self._shot = shot
        self._load = load
        self._fields = {"op": "watch", **fields}
        self._next_rev = from_rev
        self._note = note
        self._explain = explain
        self._node = ""

    def begin(self, *, seconds: float = TIMEOUT_SECONDS) -> int:
        """Determine and return the first revision.

        Raises:
            NoCluster: no node is running.
            TryAgain: no node answered in time.
        """
        deadline = time.monotonic() + seconds
        while self._next_rev is None:
            if time.monotonic() >= deadline:
                raise TryAgain(f"no node answered within {seconds:g} s", hint="bin/cluster status")
            names = self._listening()
            if not names:
                raise NoCluster("no node is running", hint="bin/cluster up")
            for name in names:
                reply = self._shot.poll(
                    name,
                    {**self._fields, "wait_ms": 0},
                    seconds=max(0.1, deadline - time.monotonic()),
                )
                if self._take(name, reply):
                    break
            else:
                time.sleep(RETRY_SECONDS)
        return self._next_rev

    def events(self) -> Iterator[dict[str, Any]]:
        """Yield every change from the first revision on, without an end.

        Raises:
            CheckFailed: some of the changes are no longer stored.
            UsageError: the request is invalid.
        """
        self.begin()
        silent_since: float | None = None
        while True:
            for name in self._listening():
                reply = self._ask(name)
                while self._take(name, reply):
                    assert reply is not None, "what was taken is there"
                    if silent_since == float("inf"):
                        self._note(f"{name} answers again: the watch continues")
                    silent_since = None
                    yield from events_of(reply)
                    if reply["leader"] is None and not reply["events"]:
                        break  # it may be cut off from other nodes that have newer changes
                    reply = self._ask(name)
            if silent_since is None:
                silent_since = time.monotonic()
            elif time.monotonic() > silent_since + TIMEOUT_SECONDS:
                self._note(f"{self._explain()}\nthe watch continues as soon as a node answers")
                silent_since = float("inf")
            time.sleep(RETRY_SECONDS)

    def _ask(self, name: str) -> Reply | None:
        fields = {**self._fields, "from_rev": self._next_rev, "wait_ms": int(WAIT_SECONDS * 1000)}
        return self._shot.poll(name, fields, seconds=WAIT_SECONDS + ANSWER_SECONDS)

    def _take(self, name: str, reply: Reply | None) -> bool:
        """Store the next revision; return False if another node must be asked."""
        if reply is None:
            return False
        if "next_rev" in reply:
            self._next_rev = int(reply["next_rev"])
        if reply["ok"]:
            if self._node not in {"", name}:
                self._note(f"{self._node} does not answer any more: continues at {name}")
            self._node = name
            return True
        code, message = reply["error"], f"{reply['message']}"
        if code == "compacted":
            raise _compacted(int(reply["oldest"]), self._next_rev)
        if code in INVALID_REQUEST:
            raise UsageError(message)
        return False

    def _listening(self) -> list[str]:
        """Return the nodes that accept connections, the present one of the watch first."""
        up = self._shot.listening(self._load())
        return sorted(up, key=lambda name: (name != self._node, name))


def _compacted(oldest: int, wanted: int | None) -> OrchestratorError:
    return CheckFailed(
        f"compacted: the changes from revision {wanted} to {oldest - 1} are no longer stored, so "
        "some may have been missed",
        hint=(
            "bin/cluster keys --values              shows the present values\n"
            f"bin/cluster watch --from-rev {oldest:<10} begins at the oldest stored change"
        ),
    )
