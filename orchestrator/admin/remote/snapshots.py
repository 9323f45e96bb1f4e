"""Saves the data of a cluster on other hosts to a file on this one.

A node takes a snapshot, and its file is copied part by part. So only one part is in memory.
"""

import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path

from raftcache.storage.snapshot_file import SnapshotFailed

from ...errors import CheckFailed, TryAgain
from ...progress import ProgressNotes
from ..observe.probe import Prober, Reply
from ..snapshots import Saved, choose_node, export_to, refuse_target, saving, snapshot_of
from .access import RemoteAccess

PART_SECONDS = 5.0
"""Time limit for one part."""
TRIES_MAX = 6


class RemoteSnapshot:
    """The file of a snapshot on a node."""

    def __init__(self, node: str, prober: Prober, taken: Reply) -> None:
        self.size_bytes = int(taken["bytes"])
        self._node = node
        self._prober = prober
        self._index = int(taken["index"])
        self._part = (0, b"")
        """The last part that was received, with its offset."""
        self._receive(0)

    def raw_read(self, offset: int, count: int) -> bytes:
        """Return up to ``count`` bytes from ``offset`` on.

        Raises:
            SnapshotFailed: the node does not have the file any more.
            TryAgain: the node does not answer.
        """
        data = b""
        while len(data) < count and offset + len(data) < self.size_bytes:
            start, part = self._part
            skipped = offset + len(data) - start
            if not 0 <= skipped < len(part):
                self._receive(offset + len(data))
                continue
            data += part[skipped : skipped + count - len(data)]
        return data

    def _receive(self, offset: int) -> None:
        timeout_ms = int(PART_SECONDS * 1_000)
        fields = {"op": "snapshot_read", "index": self._index, "offset": offset}
        for _ in range(TRIES_MAX):
            asked = self._prober.ask(
                [self._node], {**fields, "timeout_ms": timeout_ms}, PART_SECONDS + 0.25
            )
            reply = asked[self._node].reply
            if reply is not None and reply["ok"] and reply["data"]:
                self._part = offset, reply["data"]
                return
            if reply is not None and reply.get("error") not in {"timeout", "overloaded"}:
                reason = reply.get("message", "the file has ended too early")
                raise SnapshotFailed(f"{self._node} can't send its snapshot: {reason}")
        raise TryAgain(f"{self._node} does not answer any more; nothing was saved")


def save_snapshot(
    cluster: RemoteAccess,
    target: Path,
    *,
    node: str | None,
    force: bool,
    seconds: float | None,
    notify: Callable[[str], None],
) -> Saved:
    """Save a new snapshot to a file; ``seconds`` limits the time until a node has taken it.

    With ``node``, the snapshot of that node is saved, which may lack the latest writes.

    Raises:
        UsageError: the file exists, or its folder does not, or the node can't be reached.
        NoQuorum: there is no leader.
        TryAgain: the node took too long.
        CheckFailed: the data can't be read, or the file can't be written.
    """
    began = time.monotonic()
    refuse_target(target, force=force)
    state = cluster.load()
    with closing(cluster.prober(state)) as prober:
        view = cluster.observe(state, prober)
    name = choose_node(view, node)
    if view.leader is None:
        status = view.node(name).status or {}
        _check_uncertain(name, status["commit"], status["last_index"], notify)
    notes = ProgressNotes(notify)
    with saving(), closing(cluster.admin_prober(name)) as prober:
        open_taken = partial(RemoteSnapshot, name, prober)
        snapshot = snapshot_of(
            cluster,
            state,
            name,
            open_taken,
            linearizable=node is None,
            seconds=seconds,
            notes=notes,
        )
        contents = export_to(snapshot, target, notes, force=force)
    return Saved(name, contents, time.monotonic() - began)


def _check_uncertain(
    node: str, commit: int, last_index: int, notify: Callable[[str], None]
) -> None:
    """Say which part of its log a node can't save, because no leader has told what is committed."""
    advice = (
        "`raftcache node --restore DIR` uses them all, with the data folder of the stopped node"
    )
    if commit == 0:
        raise CheckFailed(
            f"nothing was saved: {node} has been restarted, and does not know which of its "
            f"{last_index:,} log entries are committed",
            hint=advice,
        )
    if last_index > commit:
        notify(
            f"{last_index - commit:,} log entries of {node} are not saved, because it does not "
            f"know whether they are committed: {advice}"
        )
