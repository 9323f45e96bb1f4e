"""Mistakes with sessions: deduplication, expiry and bound keys."""

from ..bug import Edit, bug

_TABLE = "raftcache.store.state.sessions"
_COMMANDS = "raftcache.store.apply.exactly_once"
_MACHINE = "raftcache.store.machine:StateMachine"
_NUMBERING = "raftcache.protocol.idempotency"

_IN_THE_WINDOW = Edit(
    f"{_TABLE}:Sessions.record",
    'assert session.ack < seq <= session.ack + WINDOW, "only what is in the window is executed"',
    "pass",
)

_NO_PROOF = (
    Edit(
        "raftcache.store.snapshots.reader:Restorer._on_end",
        "if len(keyspace) != header.key_count or keyspace.digest() != header.digest:",
        "if False:",
    ),
    Edit(
        f"{_MACHINE}.resume",
        "assert digests[-1] == keyspace.digest()",
        "assert True or digests[-1] == keyspace.digest()",
    ),
)
"""Takes away what proves a restored state: with it, no such mistake would get any further."""

SESSION_BUGS = (
    bug(
        "leaves the sessions out of a snapshot",
        "§7: all that answers depend on is in the snapshot",
        Edit(
            "raftcache.store.snapshots.writer:SnapshotRun._session_slices",
            "if not scan.last_id:",
            "if scan.last_id >= 0:",
        ),
        *_NO_PROOF,
    ),
    bug(
        "gives a session's id again after a restore",
        "ids are never given twice",
        Edit(
            "raftcache.store.snapshots.reader:Restorer._on_end",
            "keyspace.close_revision()",
            "keyspace.close_revision()\n"
            "keyspace.sessions.last_id = max(keyspace.sessions.ids(), default=0)",
        ),
        *_NO_PROOF,
    ),
    bug(
        "shows a snapshot answers that came after its moment",
        "§7: a snapshot is of one index",
        Edit(f"{_TABLE}:Sessions.record", "self._will_change(session)", "pass"),
    ),
    bug(
        "executes a repetition that comes after `ack`",
        "thesis §6.3: what is settled is not done again",
        Edit(f"{_TABLE}:Sessions.look_up", "if seq <= session.ack:", "if False:"),
        _IN_THE_WINDOW,
    ),
    bug(
        "executes what lies ahead of the window",
        "what is kept of a session is bounded",
        Edit(f"{_TABLE}:Sessions.look_up", "if seq > session.ack + WINDOW:", "if False:"),
        _IN_THE_WINDOW,
    ),
    bug(
        "lets `ack` fall",
        "what is settled stays settled",
        Edit(f"{_TABLE}:Sessions.look_up", "if ack > session.ack:", "if ack != session.ack:"),
    ),
    bug(
        "answers every repetition with the session's last answer",
        "thesis §6.3: each number has its own answer",
        Edit(
            f"{_TABLE}:Sessions.look_up",
            "recorded = session.replies.get(seq)",
            "recorded = session.replies.get(seq) and list(session.replies.values())[-1]",
        ),
    ),
    bug(
        "does not remember refusals",
        "a refusal that is sent again stays one",
        Edit(
            f"{_COMMANDS}:execute_once",
            "sessions.record(session, seq, command.digest, result)",
            "if type(result).__name__ != 'Failure':\n"
            "        sessions.record(session, seq, command.digest, result)",
        ),
    ),
    bug(
        "takes a run for new whose beginning was sent before",
        "an operation with a number is done once, also within a batch",
        Edit(f"{_TABLE}:Sessions.admits_run", "first_seq <= session.top", "False"),
    ),
    bug(
        "does not remember what answered too much",
        "a mutation is done once, also if its answer is not kept",
        Edit(
            f"{_TABLE}:Sessions.record",
            "self.add_reply(session, seq, digest, reply)",
            "if reply:\n        self.add_reply(session, seq, digest, reply)",
        ),
        world="small_limits",
    ),
    bug(
        "takes any operation for the one that had its number",
        "a number belongs to one operation",
        Edit(
            "raftcache.store.state.reply_cache:reply_to",
            "if recorded.digest != digest:",
            "if False:",
        ),
        Edit(
            "raftcache.store.state.reply_cache:RunReader.reply_to",
            "if self._digests[position] != digest:",
            "if False:",
        ),
    ),
    bug(
        "knows an operation again by its key alone",
        "a number belongs to one operation",
        Edit(
            f"{_NUMBERING}:digest_of",
            "command_digest(mutation)",
            "command_digest(getattr(mutation, 'key', b''))",
        ),
    ),
    bug(
        "leaves out the numbers of a batch's operations",
        "an operation with a number is done once, also within a batch",
        Edit(
            f"{_NUMBERING}:with_sequence_in_batch",
            "return _idempotent(session, wire.seq, ack, operation)",
            "return operation",
        ),
    ),
    bug(
        "drops the oldest session when the table is full",
        "who was promised a session keeps it for its time",
        Edit(f"{_TABLE}:Sessions.begin", "return None", "self.end(min(self._table))"),
        world="small_limits",
    ),
    bug(
        "counts a session's time on while nobody leads",
        "a session gets its full time from the next leader",
        Edit(f"{_MACHINE}.apply_empty", "if begins_term:", "if False:"),
    ),
    bug(
        "ends sessions early",
        "a session lives for its time to live at least",
        Edit(
            f"{_TABLE}:Sessions.find_due_ms",
            "max(session.renewed_ms, floor_ms) + session.ttl_ms",
            "max(session.renewed_ms, floor_ms) + session.ttl_ms - session.ttl_ms // 8",
        ),
    ),
    bug(
        "answers a keepalive and does nothing",
        "a session lives for its time from its last keepalive",
        Edit(f"{_TABLE}:Sessions.keep_alive", "session.renewed_ms = time_ms", "pass"),
    ),
    bug(
        "ends no session while nobody writes",
        "what is due goes, whoever writes",
        Edit(
            f"{_MACHINE}.next_deadline_ms",
            "min(keyspace.deadlines.next_ms, keyspace.sessions.find_due_ms())",
            "keyspace.deadlines.next_ms",
        ),
    ),
    bug(
        "lets keys outlive the session that expires",
        "no key outlives its session",
        Edit(f"{_COMMANDS}:expire_sessions", "_remove_ephemeral(keyspace, keys, EXPIRE)", "pass"),
    ),
    bug(
        "lets keys outlive the session that is closed",
        "no key outlives its session",
        Edit(
            f"{_COMMANDS}:close_session",
            "_remove_ephemeral(context.keyspace, keys, DELETE)",
            "pass",
        ),
    ),
    bug(
        "removes of a session's keys only what one entry has room for",
        "a session and all its keys go in one entry",
        Edit(
            f"{_COMMANDS}:expire_sessions",
            "_remove_ephemeral(keyspace, keys, EXPIRE)",
            "_remove_ephemeral(keyspace, keys[:removals_max], EXPIRE)",
        ),
        world="small_limits",
    ),
    bug(
        "lets a key die with a session that it is no longer bound to",
        "the last write says what a key is bound to",
        Edit(f"{_TABLE}:Sessions.unbind", "session.keys.pop(key, None)", "pass"),
    ),
    bug(
        "forgets which keys are bound when a snapshot is restored",
        "§7: all that answers depend on is in the snapshot",
        Edit(
            "raftcache.store.state.table:RecordTable.load",
            "self.jobs.update()",
            "self.jobs.update()\n"
            "for key, session in zip(keys, columns.sessions):\n"
            "    self._sessions.unbind(session, key)",
        ),
    ),
    bug(
        "lets `incr` take a key's session away",
        "`incr` changes the number and nothing else",
        Edit("raftcache.store.apply.writes:replace_value", "before.session", "0"),
    ),
)
