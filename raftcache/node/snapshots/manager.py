"""Takes, sends, receives and installs snapshots, in the order of a turn."""

from random import Random

from ...protocol.peer import PeerFrame
from ..context import NodeContext
from ..requests.message_checks import is_plausible_snapshot
from ..requests.outbox import Outgoing
from .download import SnapshotDownloads
from .install import SnapshotInstaller
from .progress import SnapshotProgress
from .send import SnapshotSender
from .take import Snapshots, SnapshotSetup


class SnapshotManager:
    """Keeps the log short, and sends snapshots to followers that need one (§7)."""

    def __init__(self, node: NodeContext, setup: SnapshotSetup, random: Random) -> None:
        self._node = node
        self.snapshots = Snapshots(node, setup, random)
        self._sender = SnapshotSender(node, setup, self.snapshots)
        self.snapshots.retention = self._sender.retention
        self._installer = SnapshotInstaller(node, setup, self.snapshots)
        self.downloads = SnapshotDownloads(setup)
        self.on_applied = self.snapshots.on_applied

    @property
    def has_work(self) -> bool:
        """Whether anything is under way. Work begins with a tick or a frame."""
        return self.snapshots.has_work or self._sender.has_work or self._installer.has_work

    @property
    def has_more(self) -> bool:
        """Whether the next turn has work without new input."""
        return self.snapshots.has_more or self._installer.has_more

    @property
    def is_restoring(self) -> bool:
        """Whether a snapshot is being installed, so that nothing can be read."""
        return self._installer.is_restoring

    @property
    def progress(self) -> SnapshotProgress | None:
        """The work on a snapshot that is under way, if any."""
        return self._installer.progress or self.snapshots.progress

    def on_peer_frame(self, frame: PeerFrame) -> None:
        """Process chunks of the leader's snapshot, and acknowledgements of our own."""
        node = self._node
        for chunk in frame.chunks:
            head = chunk.head
            to_us = head.source == frame.source and head.target == node.server_id
            if to_us and is_plausible_snapshot(chunk):
                node.raft.step(head)
                self._installer.on_chunk(frame.source, chunk)
            else:
                node.dropped["malformed"] += 1
        for ack in frame.acks:
            self._sender.on_ack(frame.source, ack)

    def on_tick(self) -> None:
        """Process one tick."""
        self.snapshots.on_tick()
        self._sender.on_tick()
        self._installer.on_tick()
        self.downloads.on_tick(self._node.now_ms)

    def turn(self) -> list[Outgoing]:
        """Do one step of everything that is under way; return the chunks to be sent."""
        self.snapshots.on_turn()
        self._installer.on_turn()
        self._sender.on_turn()
        return self._sender.take()
