"""Mistakes in writing and recovering the data on disk (Figure 2)."""

from ..bug import Edit, bug

_WAL = "raftcache.storage.wal"
_RECOVERY = "raftcache.storage.recovery"
_SCAN = "raftcache.storage.wal_reader"
_DIRECTORY = "raftcache.storage.directory"

STORAGE_BUGS = (
    bug(
        "calls a write durable without asking the disk",
        "Figure 2: durable before the answer",
        Edit(f"{_WAL}:Wal.sync", "if self._synced and self._waits_for_sync:", "if False:"),
    ),
    bug(
        "begins a segment before the old one is on disk",
        "what follows counts only behind what it follows",
        Edit(f"{_WAL}:Wal._roll", "self._attempt(lambda: self._files.sync(at.handle))", "pass"),
        Edit(f"{_WAL}:Wal._roll", "self._files.sync(at.handle)", "pass"),
        Edit(f"{_WAL}:Wal._append", "if is_seal:", "if False:"),
    ),
    bug(
        "begins a segment without term and vote",
        "Figure 2: the segment that had them may be freed",
        Edit(
            f"{_WAL}:Wal.write",
            "wal_index.hard_state",
            "type(wal_index.hard_state)()",
        ),
    ),
    bug(
        "writes a new term before the old segment's end",
        "the last word counts, so the order on disk is the order of events",
        Edit(
            f"{_WAL}:Wal.write",
            "payload = encode_batches([state, *batches])",
            "payload = encode_batches([*batches, state])",
        ),
    ),
    bug(
        "renames a file without syncing its folder",
        "a name is durable only with its folder",
        Edit(
            "raftcache.storage.wal_format:NextSegment.publish",
            "self._files.sync_directory(self._directory)",
            "None",
        ),
    ),
    bug(
        "cuts the log off at damage",
        "damage in the middle is no torn tail: acknowledged entries stand behind it",
        Edit(f"{_SCAN}:torn_bytes", "_check_torn_payload(scan, frame, end)", "pass"),
        Edit(
            f"{_SCAN}:torn_bytes",
            'raise damaged(scan.path, position, "the checksum of a frame\'s header is wrong")',
            "pass",
        ),
        Edit(f"{_SCAN}:torn_bytes", "_refuse_later_frames(scan, position + SECTOR_BYTES)", "pass"),
    ),
    bug(
        "takes zeros for the end of the log",
        "a damaged block reads as zeros, and may have held acknowledged writes",
        Edit(
            f"{_SCAN}:torn_bytes",
            "if end <= position:",
            "if end <= position or not any(data[position:end]):",
        ),
        world="disk",
    ),
    bug(
        "takes a deleted segment for a freed segment",
        "§7: only committed entries may precede the log",
        Edit(f"{_RECOVERY}:Recovery._find_snapshot", "self._refuse_lost_segment()", "pass"),
        world="disk",
    ),
    bug(
        "takes an unfinished write for damage",
        "a crash must not kill a node for good",
        Edit(
            "raftcache.storage.wal_format:looks_unwritten",
            "if frame.endswith(fill[-TRAILER_BYTES:]):",
            "if not frame:",
        ),
        Edit(
            "raftcache.storage.wal_format:looks_unwritten",
            "return any(frame[start : start + SECTOR_BYTES] == fill for start in starts)",
            "return False and any(starts)",
        ),
    ),
    bug(
        "believes a payload without its checksum",
        "every byte is checked before it counts",
        Edit(
            "raftcache.storage.wal_format:decode_payload",
            "if crc32(payload) != header.payload_check:",
            "if len(payload) < header.length:",
        ),
    ),
    bug(
        "takes a frame that belongs elsewhere",
        "a stale or misdirected block must not pass for the log",
        Edit(f"{_SCAN}:_check_place", "if why:", 'if why and "bytes" in why:'),
    ),
    bug(
        "leaves what a torn write left behind",
        "nothing of an unfinished write may ever pass for a frame",
        Edit(f"{_RECOVERY}:Recovery._clear", "len(scan.data)", "scan.position"),
    ),
    bug(
        "trusts the kernel's cache after a failed sync",
        "a page that could not be written may be called clean",
        Edit(f"{_RECOVERY}:Recovery._rewrite", "if scan.frame_offset:", "if False:"),
    ),
    bug(
        "goes on writing after a failed sync",
        "nobody knows what the disk holds then",
        Edit(f"{_WAL}:Wal._check_usable", "if self._failure is not None:", "if False:"),
        Edit(f"{_WAL}:Wal.close", 'raise self._failed("sync", error) from error', "_ = error"),
    ),
    bug(
        "frees the log before what follows is durable",
        "segments go one by one, each for good",
        Edit(f"{_WAL}:Wal.release", "self._files.sync_directory(self._directory)", "None"),
    ),
    bug(
        "frees one entry too many",
        "§7: the log begins right behind the snapshot",
        Edit(
            f"{_WAL}:Wal._may_free_oldest",
            "segments[0].last_index <= index",
            "segments[0].last_index <= index + 8",
        ),
    ),
    bug(
        "keeps entries that were replaced",
        "Figure 2, receiver rule 3, on disk: the last word counts",
        Edit(
            "raftcache.storage.wal_reader:LogReplay.take",
            "del self._entries[max(0, first - self._first_index) :]",
            "del self._entries[max(0, first - self._first_index) :][: len(batch.entries)]",
        ),
    ),
    bug(
        "opens a directory of a former life",
        "an incarnation never takes over the state of another",
        Edit(
            f"{_DIRECTORY}:check_owner",
            "if incarnation not in (None, identity.incarnation):",
            "if False:",
        ),
        Edit(
            f"{_RECOVERY}:Recovery._check_header",
            "if theirs != (identity.cluster_id, identity.node_id, identity.incarnation):",
            "if False:",
        ),
    ),
    bug(
        "opens the directory of another node",
        "a vote is one node's",
        Edit(
            f"{_DIRECTORY}:check_owner",
            "if (identity.cluster_id, identity.node_id) != (cluster_id, node_id):",
            "if False:",
        ),
    ),
    bug(
        "votes with a log that may have lost its end",
        "under `os` the last writes are gone after another boot",
        Edit(
            "raftcache.storage.directory:refuse_lost_state",
            'identity.durability == "os"',
            'identity.durability == "no"',
        ),
    ),
    bug(
        "takes what was there when a segment was begun for what is there now",
        "Figure 2, receiver rule 3: what a later leader has replaced counts no more",
        Edit(
            "raftcache.storage.wal_reader:LogReplay.current_begin",
            "term = self.term_at(index)",
            "term = self.begin[1]",
        ),
        world="disk",
    ),
)
