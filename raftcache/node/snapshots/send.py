"""Sends the leader's snapshots to followers in chunks (§7, Figure 13).

Chunks have their own sockets, so that they delay no heartbeat. The receiver acknowledges up
to which offset it has the file. The sender continues from there until Raft reports that the
follower has the snapshot. Errors are retried after a pause.
"""

from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from raftcache.common.text.names import name_of
from raftcache.errors import RaftCacheError
from raftcache.node.context import NodeContext
from raftcache.node.messages.outbox import Outgoing
from raftcache.node.scheduler import Task
from raftcache.protocol.peer import PeerFrame, SnapshotAck, SnapshotChunk, encode_peer_frame
from raftcache.raft.messages import InstallSnapshot
from raftcache.raft.state import ProgressState
from raftcache.raft.types import Index, ServerId, Term
from raftcache.storage.snapshot_file import SnapshotReader, StoredSnapshot

from .repair import FileRepair
from .setup import SnapshotSetup
from .take import LogRetention, Snapshots, position_of

WINDOW_CHUNKS = 64
"""How many chunks may be unacknowledged for each follower. This limits the cost of a slow
follower."""
QUIET_TICKS_MAX = 20
"""After how many ticks without an acknowledgement the sender returns to the last acknowledged
chunk."""
CONTACT_TICKS_MAX = 100
"""After how many ticks without any message a follower counts as gone. Until it returns nothing is
sent to it, and no log is kept for it."""
REPEATED_ACKS = 3
"""This many repeated acknowledgements mean that a chunk was lost."""
REST_TICKS = 20
"""How long to wait after a file could not be read."""


class Position(NamedTuple):
    """How far a follower has come that catches up from a snapshot."""

    after: Index
    """It needs the entries after this index; 0 before a transfer."""
    offset: int | None
    """How much of the snapshot it has received. None: it has installed it, and receives entries."""
    is_receiving: bool
    """False: its link is idle, because the snapshot is being taken or loaded."""


@dataclass(eq=False)
class _Sending:
    """The transfer to one follower."""

    stored: StoredSnapshot
    term: Term
    reader: SnapshotReader | None = None
    acked: int = 0
    next: int = 0
    window: int = 1
    """How many chunks may be unacknowledged: one until the first acknowledgement."""
    quiet_ticks: int = 0
    repeated_acks: int = 0
    """How many times in a row the receiver has repeated its acknowledgement."""
    is_reading: bool = False
    is_lost: bool = False
    """The follower was gone for a while, and no log was kept for it."""

    @property
    def index(self) -> Index:
        """The last entry that the snapshot contains."""
        return self.stored.meta.last_included_index


class SnapshotSender:
    """Sends the newest snapshot to the followers that need one."""

    def __init__(
        self, node: NodeContext, setup: SnapshotSetup, snapshots: Snapshots, repair: FileRepair
    ) -> None:
        self._node = node
        self._raft = node.raft
        self._setup = setup
        self._snapshots = snapshots
        self._repair = repair
        self._by_peer: dict[ServerId, _Sending] = {}
        self._catching_up: dict[ServerId, int] = {}
        """Followers that have installed a snapshot and still lack later entries, with its size."""
        self._bulk: list[Outgoing] = []
        self._rest_ticks = 0
        self.acked_bytes = 0
        """How much of all snapshots followers have acknowledged; the mean of parallel transfers."""
        self._awaited: Index | None = None
        """The snapshot that is being taken for a follower."""

    @property
    def _is_active(self) -> bool:
        """Whether a follower is being sent a snapshot, or catches up after one."""
        return bool(self._by_peer or self._catching_up)

    def on_turn(self) -> None:
        """Start, continue and end transfers."""
        in_need = self._raft.peers_in_need_of_snapshot
        for peer in [peer for peer in self._by_peer if peer not in in_need]:
            self._catching_up[peer] = self._by_peer[peer].stored.size_bytes
            self._end(peer)
        self._forget_caught_up()
        self._awaited = None
        for peer in in_need:
            sending = self._by_peer.get(peer)
            if self._raft.state.progress[peer].ticks_since_contact >= CONTACT_TICKS_MAX:
                if sending is not None:
                    sending.is_lost = True
                continue
            if sending is not None and self._is_over(peer, sending):
                self._end(peer)
                sending = None
            if sending is not None:
                self._pump(peer, sending)
            elif not self._rest_ticks and not self._repair.is_verifying:
                self._begin(peer)
        if self._is_active:
            self._node.scheduler.retry(Task.SNAPSHOTS)

    def _forget_caught_up(self) -> None:
        """Keep no log for followers that have caught up, need another snapshot, or are gone."""
        state = self._raft.state
        for peer in list(self._catching_up):
            progress = state.progress.get(peer)
            if (
                progress is None
                or progress.state is ProgressState.SNAPSHOT
                or progress.match_index >= state.commit_index
                or progress.ticks_since_contact >= CONTACT_TICKS_MAX
            ):
                del self._catching_up[peer]

    def on_tick(self, ticks: int) -> None:
        """Return to the last acknowledgement of a silent receiver.

        Chunks or acknowledgements were lost.

        A receiver that had the whole file but has not installed it may have restarted, or its disk
        may be full. Sending the last chunk again makes it report its state.
        """
        self._rest_ticks = max(0, self._rest_ticks - ticks)
        for sending in self._by_peer.values():
            if sending.is_lost:
                continue
            sending.quiet_ticks += 1
            if sending.quiet_ticks >= QUIET_TICKS_MAX:
                sending.quiet_ticks = 0
                sending.window = 1
                last = max(0, sending.stored.size_bytes - self._setup.sizes.chunk_bytes)
                sending.next = min(sending.acked, last)

    def on_ack(self, peer: ServerId, ack: SnapshotAck) -> None:
        """Continue where the receiver is, even if that is an earlier offset."""
        sending = self._by_peer.get(peer)
        if sending is None or ack.check != sending.stored.check:
            return
        if not 0 <= ack.offset <= sending.stored.size_bytes:
            return
        if ack.damaged:
            self._end(peer)
            self._examine(sending.stored)
            return
        sending.quiet_ticks = 0
        sending.window = WINDOW_CHUNKS
        sending.repeated_acks = sending.repeated_acks + 1 if ack.offset == sending.acked else 0
        # The receiver drops what follows a lost chunk, and acknowledges each of these. There is no
        # need to wait for a timeout. Resend once; if that is lost too, the timeout handles it.
        if ack.offset < sending.acked or sending.repeated_acks == REPEATED_ACKS:
            sending.next = ack.offset
        transfers = sum(not other.is_lost for other in self._by_peer.values())
        self.acked_bytes += max(0, ack.offset - sending.acked) // max(1, transfers)
        sending.acked = ack.offset
        sending.next = max(sending.next, ack.offset)

    def retention(self) -> LogRetention:
        """Return how much of the log must stay so that no follower needs another snapshot at once.

        These are the entries after each snapshot that is being taken for a follower or sent, and
        the entries that a follower lacks after it has installed a snapshot.
        """
        if not self._is_active and self._awaited is None:
            return LogRetention(None, 0)
        progress = self._raft.state.progress
        sent = [sending for sending in self._by_peer.values() if not sending.is_lost]
        size_bytes = max((sending.stored.size_bytes for sending in sent), default=0)
        indexes = [sending.index for sending in sent]
        indexes += [progress[peer].match_index for peer in self._catching_up if peer in progress]
        if self._awaited is not None:
            indexes.append(self._awaited)
        size_bytes = max([size_bytes, *self._catching_up.values()])
        return LogRetention(min(indexes, default=None), size_bytes)

    def positions(self) -> dict[ServerId, Position]:
        """Return the positions of the followers that catch up from a snapshot, and are not gone."""
        found = {}
        for peer, progress in self._raft.state.progress.items():
            if progress.ticks_since_contact >= CONTACT_TICKS_MAX:
                continue
            if (sending := self._by_peer.get(peer)) is not None:
                is_receiving = sending.acked < sending.stored.size_bytes
                found[peer] = Position(sending.index, sending.acked, is_receiving)
            elif peer in self._raft.peers_in_need_of_snapshot:
                found[peer] = Position(0, 0, is_receiving=False)
            elif peer in self._catching_up:
                found[peer] = Position(progress.match_index, None, is_receiving=True)
        return found

    def in_use(self) -> dict[Index, int]:
        """Return the sizes of the snapshots that are being sent, by their last entries."""
        return {sending.index: sending.stored.size_bytes for sending in self._by_peer.values()}

    def is_sending(self, index: Index) -> bool:
        """Return whether this snapshot is being sent to a follower that is not gone."""
        return any(
            sending.index == index and not sending.is_lost for sending in self._by_peer.values()
        )

    def close(self, index: Index) -> None:
        """Stop sending this snapshot. Its followers get a newer one."""
        for peer in [peer for peer, sending in self._by_peer.items() if sending.index == index]:
            self._end(peer)

    def take(self) -> list[Outgoing]:
        """Return the chunks of this turn."""
        bulk, self._bulk = self._bulk, []
        return bulk

    def _is_over(self, peer: ServerId, sending: _Sending) -> bool:
        """Return whether the follower has the snapshot, or can't use it any more."""
        state = self._raft.state
        if sending.is_lost:
            # The follower is back. If the log has continued without it, it would need another
            # snapshot.
            sending.is_lost = False
            if sending.index < state.log.base_index:
                return True
        progress = state.progress[peer]
        if progress.needs_snapshot:
            # Its log may reach further, but it has lost everything before that.
            has_it = sending.index < progress.needs_snapshot
        else:
            has_it = progress.match_index >= sending.index
        return sending.term != state.current_term or has_it

    def _begin(self, peer: ServerId) -> None:
        stored = self._snapshots.newest
        state = self._raft.state
        needed = max(state.log.base_index, state.progress[peer].needs_snapshot)
        if stored is None or stored.meta.last_included_index < needed:
            # No snapshot fits: it was damaged, or the follower had a newer one.
            if state.last_applied >= needed:
                urgent = self._raft.commits_wait_for_snapshot
                self._snapshots.begin_for_follower(needed, urgent=urgent)
                taking = self._snapshots.taking
                if taking is not None and taking.meta.last_included_index >= needed:
                    self._awaited = taking.meta.last_included_index
            return
        sending = _Sending(stored, self._raft.current_term)
        self._by_peer[peer] = sending
        self._node.publish(
            "snapshot_sending", to=name_of(peer), index=sending.index, bytes=stored.size_bytes
        )
        open_file = partial(self._setup.opened.catalog.open, position_of(stored.meta))
        self._setup.runner.submit(open_file, partial(self._on_reader, peer, sending))

    def _on_reader(
        self, peer: ServerId, sending: _Sending, reader: SnapshotReader | RaftCacheError
    ) -> None:
        is_current = self._by_peer.get(peer) is sending
        stored = sending.stored
        if isinstance(reader, RaftCacheError):
            if is_current:
                self._end(peer)
            self._examine(sending.stored)
        elif is_current and (reader.size_bytes, reader.check) == (stored.size_bytes, stored.check):
            sending.reader = reader
        else:
            # Another file has replaced it: the next turn starts again.
            self._setup.runner.submit(reader.close, lambda _: None)
            if is_current:
                self._end(peer)
                self._examine(sending.stored)

    def _pump(self, peer: ServerId, sending: _Sending) -> None:
        """Read all that the window allows at once, because turns are few under heavy writes."""
        reader = sending.reader
        offset = sending.next
        window_end = sending.acked + sending.window * self._setup.sizes.chunk_bytes
        count = min(window_end, sending.stored.size_bytes) - offset
        if reader is None or sending.is_reading or count <= 0:
            return
        sending.is_reading = True
        self._setup.runner.submit(
            lambda: reader.raw_read(offset, count),
            lambda data: self._on_read(peer, sending, offset, count, data),
        )

    def _on_read(
        self,
        peer: ServerId,
        sending: _Sending,
        offset: int,
        count: int,
        data: bytes | RaftCacheError,
    ) -> None:
        sending.is_reading = False
        if self._by_peer.get(peer) is not sending or not self._raft.is_leader:
            return
        if isinstance(data, RaftCacheError) or len(data) != count:
            self._end(peer)
            self._examine(sending.stored)
            return
        stored = sending.stored
        meta = stored.meta
        source = self._node.server_id
        index = sending.index
        head = InstallSnapshot(source, peer, sending.term, index, meta.last_included_term)
        chunk_bytes = self._setup.sizes.chunk_bytes
        for start in range(0, count, chunk_bytes):
            part = data[start : start + chunk_bytes]
            chunk = SnapshotChunk(head, stored.size_bytes, stored.check, offset + start, part)
            frame = PeerFrame(self._node.info.cluster_id, source, peer, [], chunks=[chunk])
            self._bulk.append(Outgoing(peer, encode_peer_frame(frame), bulk=True))
        if sending.next == offset:
            sending.next = offset + count

    def _end(self, peer: ServerId) -> None:
        sending = self._by_peer.pop(peer)
        if sending.reader is not None:
            self._setup.runner.submit(sending.reader.close, lambda _: None)

    def _examine(self, stored: StoredSnapshot) -> None:
        """Check the file on this node. No transfer begins until the check is complete."""
        self._rest_ticks = REST_TICKS
        self._repair.verify(stored.meta.last_included_index)
