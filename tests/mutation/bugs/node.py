"""Mistakes of a node around the Raft core: replies, forwarding, snapshot transfers (§7, §8)."""

from ..bug import Edit, bug

_READY = "raftcache.node.raft_driver"
_REQUESTS = "raftcache.node.requests.router"
_WRITES = "raftcache.node.retransmissions.writes"
_SNAPSHOTS = "raftcache.node.snapshots.take"
_RECEIVING = "raftcache.node.snapshots.install"
_SENDING = "raftcache.node.snapshots.send"

NODE_BUGS = (
    bug(
        "lets promises leave before the disk has them",
        "Figure 2, thesis §3.8",
        Edit(
            f"{_READY}:RaftDriver._hold_back",
            "if ready.mark is not None or ready.after_persist:",
            "self._outbox.add_messages(ready.after_persist)\n"
            "ready.after_persist.clear()\n"
            "if ready.mark is not None or ready.after_persist:",
        ),
    ),
    bug(
        "tells the core of a write before it is done",
        "thesis §10.2.1",
        Edit(
            f"{_READY}:RaftDriver._hold_back",
            "if ready.mark is not None or ready.after_persist:",
            "if ready.mark is not None:\n"
            "    self._raft.advance(ready.mark)\n"
            "if ready.mark is not None or ready.after_persist:",
        ),
    ),
    bug(
        "writes the term without the vote",
        "Figure 2: votedFor is persistent",
        Edit(
            f"{_READY}:RaftDriver.run",
            "batch = WalBatch(ready.hard_state, ready.entries, ready.base)",
            "kept = ready.hard_state\n"
            "if kept is not None:\n"
            "    kept = type(kept)(kept.current_term)\n"
            "batch = WalBatch(kept, ready.entries, ready.base)",
        ),
    ),
    bug(
        "does not write where the log begins anew",
        "Figure 13, rule 7, on disk",
        Edit(
            f"{_READY}:RaftDriver.run",
            "WalBatch(ready.hard_state, ready.entries, ready.base)",
            "WalBatch(ready.hard_state, ready.entries)",
        ),
    ),
    bug(
        "replies before the entry is committed",
        "§5.3: answered once applied",
        Edit(
            f"{_WRITES}:ProposedTable.take",
            "if group is None or group.term != term:",
            "if group is None:",
        ),
        Edit(
            f"{_REQUESTS}:RequestRouter.on_leadership_lost", "self.writes.proposed.take_all()", "[]"
        ),
    ),
    bug(
        "calls an unknown outcome a refusal",
        "an answer that says `no` means that it never happens",
        Edit(
            "raftcache.node.messages.replies:ReplySender.give_up",
            'self.refuse(pending, "timeout", message, applied=UNKNOWN)',
            'self.refuse(pending, "timeout", message, applied="no")',
        ),
    ),
    bug(
        "proposes again what a lost leadership left",
        "at most once: what may be in a log is never sent again",
        Edit(
            f"{_REQUESTS}:RequestRouter.on_leadership_lost", "self.writes.proposed.take_all()", "[]"
        ),
        Edit(
            f"{_REQUESTS}:RequestRouter.on_leadership_lost",
            "self.writes.take_queued()",
            "[*self.writes.proposed.take_all(), *self.writes.take_queued()]",
        ),
    ),
    bug(
        "hands on again what another leader may have taken",
        "at most once: a request goes one way only",
        Edit(
            f"{_REQUESTS}:RequestRouter.on_leader",
            "self._replies.give_up(\n"
            "        self._forwarded.take_other_than(leader, self._raft.current_term),\n"
            '        f"the leader changed after {self._name} had forwarded the request",\n'
            "    )",
            "self.waiting += self._forwarded.take_other_than(leader, self._raft.current_term)",
        ),
    ),
    bug(
        "executes a repeated request twice",
        "§8: each command once",
        Edit(
            "raftcache.node.retransmissions.forwarded:DuplicateFilter.is_new",
            "return is_new",
            "return True",
        ),
    ),
    bug(
        "hands on what was handed on",
        "one hop: a second could go round in circles",
        Edit(
            f"{_REQUESTS}:RequestRouter._route_on_follower",
            "isinstance(pending.origin, PeerOrigin)",
            "leader is None and isinstance(pending.origin, PeerOrigin)",
        ),
    ),
    bug(
        "leaves reads waiting for ever when its office ends",
        "every request is answered once",
        Edit(
            f"{_REQUESTS}:RequestRouter.on_reads_refused",
            "for group in groups:",
            "for group in groups[1:]:",
        ),
    ),
    bug(
        "answers a released read from a state that lags",
        "thesis §6.4, step 4: once the read index is applied",
        Edit(
            "raftcache.node.requests.read_queue:ReadQueue.answer_released",
            "if index > applied or self._is_turn_over:",
            "if index > applied + 2 or self._is_turn_over:",
        ),
    ),
    bug(
        "talks to a node of another cluster",
        "the cluster id is in every frame",
        Edit(
            "raftcache.node.server:Server._refusal",
            "if frame.cluster_id != self.info.cluster_id:",
            "if False:",
        ),
    ),
    bug(
        "takes a snapshot of more than it has applied",
        "§7: a snapshot holds what is applied",
        Edit(
            f"{_SNAPSHOTS}:Snapshots.begin",
            "configuration = self._raft.configuration_at(index)",
            "configuration = self._raft.configuration_at(index)\n"
            "run.last_applied = index = self._raft.state.commit_index\n"
            "term = self._raft.state.log.term_at(index)",
        ),
    ),
    bug(
        "frees the log when a snapshot begins",
        "§7: only a durable snapshot stands for the log",
        Edit(
            f"{_SNAPSHOTS}:Snapshots.begin",
            "run = store.begin_snapshot()",
            "self._node.storage.release(index)\nrun = store.begin_snapshot()",
        ),
    ),
    bug(
        "frees the log that the older snapshot needs",
        "a damaged newest snapshot must cost nothing",
        Edit(
            "raftcache.storage.snapshot_catalog:SnapshotCatalog.retain",
            "return positions[kept - 1][0] if len(positions) >= kept else 0",
            "return positions[0][0]",
        ),
    ),
    bug(
        "gives a snapshot its name before it is durable",
        "what has its name is whole",
        Edit(
            "raftcache.storage.snapshot_file:SnapshotOutput._sync",
            "self._files.sync(self._handle)",
            "pass",
        ),
        Edit(
            "raftcache.storage.snapshot_file:SnapshotOutput._publish",
            "self._files.sync_directory(self._directory)",
            "pass",
        ),
    ),
    bug(
        "trusts a snapshot unread",
        "every byte is checked before it counts",
        Edit(
            "raftcache.storage.snapshot_file:SnapshotReader.verify",
            "for _ in self.slices():",
            "for _ in ():",
        ),
    ),
    bug(
        "keeps a suffix of another history behind a snapshot",
        "Figure 13, rule 7",
        Edit(
            "raftcache.raft.log:Log.reset",
            "self._remove(0, len(self.entries))",
            "self.entries = [entry for entry in self.entries if entry.index > index]",
        ),
    ),
    bug(
        "keeps its old state behind an installed snapshot",
        "Figure 13, rule 8: the state is replaced",
        Edit(f"{_SNAPSHOTS}:Snapshots.adopt", "self._node.replace_store(store)", "pass"),
    ),
    bug(
        "applies entries to a state that is half restored",
        "Figure 13, rule 8: first the snapshot, then what follows it",
        Edit(
            f"{_RECEIVING}:SnapshotInstaller._on_published",
            "self._raft.pause_apply(paused=True)",
            "pass",
        ),
    ),
    bug(
        "installs a second snapshot over the first",
        "one is put in force at a time",
        Edit(
            f"{_RECEIVING}:SnapshotInstaller.on_chunk",
            "if self._is_checking or self._restoring is not None or self._rest_ticks:",
            "if self._rest_ticks:",
        ),
    ),
    bug(
        "never sends a lost chunk again",
        "§7: resumed after loss",
        Edit(
            f"{_SENDING}:SnapshotSender.on_tick", "sending.next = min(sending.acked, last)", "pass"
        ),
    ),
    bug(
        "leaves requests in their socket for as long as there is a crowd",
        "whoever is behind a crowd waits for a moment, and not for a majority that may be away",
        Edit(
            "raftcache.node.loop:Loop._gather",
            "max(0, self._received_ms + GATHER_MS - monotonic_ms())",
            "GATHER_MS",
        ),
    ),
    bug(
        "lets a follower wait for the long pause after a failed snapshot",
        "a majority makes progress soon after a disk has recovered",
        Edit(
            "raftcache.node.snapshots.take:Snapshots.begin_for_follower",
            "self.begin_if_rested(is_needed=True)",
            "self.begin_if_rested()",
        ),
    ),
)
