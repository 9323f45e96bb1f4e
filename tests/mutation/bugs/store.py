"""Mistakes of the state machine: answers, revisions, order, what replicas must agree on (§2)."""

from ..bug import Edit, bug

_MACHINE = "raftcache.store.machine"
_KEYSPACE = "raftcache.store.state.keyspace"
_TABLE = "raftcache.store.state.table:RecordTable"
_WRITES = "raftcache.store.apply.writes"

STORE_BUGS = (
    bug(
        "sets a key although the comparison fails",
        "a command that fails changes nothing",
        Edit(
            f"{_WRITES}:set_value",
            "if conflict is not None:\n            return conflict",
            "if conflict is not None:\n"
            "            context.keyspace.put(key, command.value, before)\n"
            "            return conflict",
        ),
    ),
    bug(
        "compares with the wrong revision",
        "`if_mod_rev` is the revision of the last change",
        Edit(
            f"{_WRITES}:_conflict",
            "mod_rev = 0 if before is None else before.mod_rev",
            "mod_rev = 0 if before is None else before.create_rev",
        ),
    ),
    bug(
        "adds to what was there before the last change",
        "`incr` sees all that was applied before it",
        Edit(
            f"{_WRITES}:increment",
            "number += command.by",
            "number += command.by if before is None or before.key_version % 7 else 0",
        ),
    ),
    bug(
        "lets sums wrap around at 64 bits",
        "a sum out of range is refused",
        Edit(f"{_WRITES}:increment", "if number not in _INTEGERS:", "if False:"),
    ),
    bug(
        "lets a batch's reads miss its own writes",
        "a batch's operations run in order",
        Edit(
            "raftcache.store.apply.transactions:execute_batch",
            "results = [context.handlers[type(op)](context, op) for op in with_progress(ops)]",
            "order = range(len(ops))\n"
            "order = sorted(order, key=lambda at: type(ops[at]).__name__ != 'Get')\n"
            "done = {at: handlers[type(ops[at])](context, ops[at]) for at in order}\n"
            "results = [done[at] for at in range(len(ops))]",
        ),
    ),
    bug(
        "orders what it applies by hash",
        "replicas agree whatever their hash seed is",
        Edit(
            f"{_TABLE}._add",
            "self.digest_sum += digest",
            "self.digest_sum += digest + (hash(key) & 1)",
        ),
    ),
    bug(
        "asks the clock while it applies",
        "only the log decides what a command does",
        Edit(
            f"{_KEYSPACE}:Keyspace.put",
            "if deadline_ms or ttl_ms or session:",
            "import time\n"
            "if time.perf_counter_ns() // 1_000 % 2:\n"
            "    value += b'!'\n"
            "if deadline_ms or ttl_ms or session:",
        ),
    ),
    bug(
        "forgets a key that comes back",
        "a key that was deleted begins anew",
        Edit(
            f"{_TABLE}.remove",
            "self.ordered.remove(key)",
            "self.ordered.remove(key) if len(self.ordered) % 5 else None",
        ),
    ),
    bug(
        "shows a page of several moments",
        "all pages of a range are of one moment",
        Edit(
            f"{_KEYSPACE}:Keyspace.undo",
            "self.history.undo(span, at_rev)",
            "self.history.undo(span, at_rev + 1)",
        ),
    ),
    bug(
        "takes a snapshot of no one moment",
        "§7: a snapshot is of one index",
        Edit(
            "raftcache.store.snapshots.record_scan:RecordScan.on_change",
            "if self._is_needed(key, before):",
            "if False:",
        ),
        Edit(
            "raftcache.store.snapshots.record_scan:RecordScan._unchanged",
            "store_rev = self._store_rev",
            "store_rev = 2**64",
        ),
        Edit(
            "raftcache.store.snapshots.writer:SnapshotRun._record_slices",
            "assert key_count == self._record_count",
            "assert True or key_count == self._record_count",
        ),
        Edit(
            "raftcache.store.snapshots.writer:SnapshotRun._record_slices",
            "assert state_digest(digest_sum, self.store_rev, time_ms) == self.digest",
            "assert True or state_digest(digest_sum, self.store_rev, time_ms) == self.digest",
        ),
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
    ),
    bug(
        "restores without the past",
        "§7: all that answers depend on is in the snapshot",
        Edit(
            "raftcache.store.snapshots.writer:SnapshotRun.__init__",
            "self._changes = keyspace.history.changes()",
            "self._changes = iter(())\nself._oldest_rev = self.store_rev",
        ),
    ),
)
