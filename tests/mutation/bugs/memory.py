"""Mistakes with saved replies, fences and undelivered events."""

from ..bug import Edit, bug

_SESSIONS = "raftcache.store.state.sessions:Sessions"

# These edits let a restore accept a state with a wrong digest.
_UNCHECKED = (
    Edit(
        "raftcache.store.snapshots.reader:Restorer._on_end",
        "if len(keyspace) != header.key_count or keyspace.digest() != header.digest:",
        "if False:",
    ),
    Edit(
        "raftcache.store.machine:StateMachine.resume",
        "assert digests[-1] == keyspace.digest()",
        "assert True or digests[-1] == keyspace.digest()",
    ),
)

MEMORY_BUGS = (
    bug(
        "leaves the recorded answers out of its snapshots",
        "thesis §6.3: what was answered is part of the state",
        Edit(
            "raftcache.store.snapshots.sessions:SessionLoader._replies_of",
            "self._sessions.add_reply(session, seq, digest, reply, size)",
            "pass",
        ),
        *_UNCHECKED,
    ),
    bug(
        "does a number of a session twice",
        "thesis §6.3: each command once",
        Edit(f"{_SESSIONS}.look_up", "recorded = session.replies.get(seq)", "recorded = None"),
        Edit(
            f"{_SESSIONS}.record",
            "assert seq not in session.replies",
            "assert True or seq not in session.replies",
        ),
    ),
    bug(
        "settles one number too many",
        "an answer is kept until its own number is settled",
        Edit(
            f"{_SESSIONS}._acknowledge",
            "range(session.ack + 1, ack + 1)",
            "range(session.ack + 1, ack + 2)",
        ),
        Edit(f"{_SESSIONS}._acknowledge", "seq <= ack", "seq <= ack + 1"),
    ),
    bug(
        "answers a number with what the one before it was answered",
        "every answer to one number is the same",
        Edit(
            f"{_SESSIONS}.look_up",
            "return reply_to(recorded, seq, digest)",
            "recorded = session.replies.get(seq - 1) or recorded\n"
            "return reply_to(recorded, seq, recorded.digest)",
        ),
    ),
    bug(
        "ends sessions by a clock of its own",
        "only the log decides when a session ends",
        Edit(
            f"{_SESSIONS}.next_due",
            "return self._ends[0][1] if self.find_due_ms() <= time_ms else None",
            "import time\n"
            "time_ms += time.perf_counter_ns() % 512\n"
            "return self._ends[0][1] if self.find_due_ms() <= time_ms else None",
        ),
    ),
    bug(
        "never gives the room of an ended session back",
        "what the table weighs is what is in it",
        Edit(
            f"{_SESSIONS}.end",
            "self.size_bytes -= SESSION_BYTES + _replies_bytes(session)",
            "self.size_bytes -= _replies_bytes(session)",
        ),
        world="sessions",
    ),
    bug(
        "lets a fence through whose key was made anew",
        "a fence's key that was deleted and made again is another one's",
        Edit(
            "raftcache.store.apply.transactions:execute_fenced",
            "record.create_rev != command.create_rev",
            "record.create_rev < command.create_rev",
        ),
    ),
    bug(
        "goes by the first of a txn's compares",
        "`then` is done if all compares hold",
        Edit(
            "raftcache.store.apply.transactions:execute_txn",
            "all(_is_met(keyspace, compare) for compare in command.compares)",
            "all(_is_met(keyspace, compare) for compare in command.compares[:1])",
        ),
    ),
    bug(
        "forgets what it did not get round to tell",
        "whoever does not get a turn is told from the history",
        Edit(
            "raftcache.node.requests.watches:Watches._match",
            "self._make_due(number, waiting, fresh[0].rev)",
            "self._make_due(number, waiting, fresh[-1].rev + 1)",
        ),
        world="small_limits",
    ),
    bug(
        "restores a past that no longer tells what its changes were",
        "§7: all that answers depend on is in the snapshot",
        Edit(
            "raftcache.store.snapshots.reader:Restorer._on_changes",
            "keyspace.load_change(key, before, rev, kind)",
            "keyspace.load_change(key, before, rev, min(kind, 2))",
        ),
    ),
)
