"""Mistakes with fences, transactions, ranges, sliding TTLs and eviction."""

from ..bug import Edit, bug

_TRANSACTIONS = "raftcache.store.apply.transactions"
_WRITES = "raftcache.store.apply.writes"
_MACHINE = "raftcache.store.machine:StateMachine"
_DRAFT = "raftcache.store.apply.context:StagedChanges"
_KEYSPACE = "raftcache.store.state.keyspace:Keyspace"
_ROOM = "raftcache.node.memory.evictor:Evictor"
_LEDGER = "raftcache.node.memory.ledger:Ledger"
_ASSUMPTIONS = "raftcache.node.memory.assumptions:Assumptions"
_TOUCHES = "raftcache.node.maintenance.ttl_refresh:TtlRefresher"

CONDITION_BUGS = (
    bug(
        "compares a fence with the key's last change",
        "a fence holds until its key is made anew",
        Edit(
            f"{_TRANSACTIONS}:execute_fenced",
            "record.create_rev != command.create_rev",
            "record.mod_rev != command.create_rev",
        ),
    ),
    bug(
        "takes a fence whose key is gone for one that holds",
        "who lost a lock does nothing under it",
        Edit(
            f"{_TRANSACTIONS}:execute_fenced",
            "record is None or record.create_rev != command.create_rev",
            "record is not None and record.create_rev != command.create_rev",
        ),
    ),
    bug(
        "looks at a fence before the log instead of within it",
        "a condition is looked at where the operation is done",
        Edit(
            "raftcache.node.requests.log_entries:EntryBuilder._propose",
            "commands = [command_at(self._node.now_ms, pending) for pending in writes]",
            "commands: list[Any] = [\n"
            "    command.op\n"
            "    if type(command).__name__ == 'Fenced'\n"
            "    and (record := self._node.store.find(command.key)) is not None\n"
            "    and record.create_rev == command.create_rev\n"
            "    else command\n"
            "    for command in [pending.request.command for pending in writes]\n"
            "]",
        ),
    ),
    bug(
        "leaves half of a txn behind that fails",
        "all of a txn is done, or nothing",
        Edit(
            f"{_TRANSACTIONS}:execute_txn",
            'message = f"{where}: {result.message}; nothing of the txn was done"',
            'message = f"{where}: {result.message}; nothing of the txn was done"\nstaged.commit()',
        ),
    ),
    bug(
        "splits a txn over several revisions",
        "all changes of a txn share one revision",
        Edit(f"{_DRAFT}._commit_values", "keyspace.open_revision()", "pass"),
    ),
    bug(
        "lets a txn's operations miss its own writes",
        "a txn's operations run in order",
        Edit(
            f"{_DRAFT}.get",
            "self.records[key] if key in self.records else self._keyspace.get(key)",
            "self._keyspace.get(key)",
        ),
    ),
    bug(
        "takes one comparison that holds for all of them",
        "`then` is done if every comparison holds",
        Edit(
            f"{_TRANSACTIONS}:execute_txn",
            "all(_is_met(keyspace, compare) for compare in command.compares)",
            "any([_is_met(keyspace, compare) for compare in command.compares] or [True])",
        ),
    ),
    bug(
        "deletes one key too many of a range",
        "a range ends before its end",
        Edit(
            f"{_TRANSACTIONS}:delete_range",
            "Span(command.start, command.end)",
            "Span(command.start, command.end and command.end + b'\\0')",
        ),
    ),
    bug(
        "gives each key of a deleted range a revision of its own",
        "all changes of one `delete_range` share one revision",
        Edit(f"{_KEYSPACE}.remove_all", "self.open_revision()", "pass"),
    ),
    bug(
        "lets a touch revive a key whose time is up",
        "what is due goes before the entry's commands are done",
        Edit(f"{_MACHINE}.apply", "self._expire_due()", "pass"),
        Edit(
            f"{_MACHINE}.apply",
            "self._advance(index)",
            "if stamp_ms is not None:\n    self._expire_due()\nself._advance(index)",
        ),
    ),
    bug(
        "lets a touch of an earlier value prolong the present one",
        "a touch is of the value that was read",
        Edit(f"{_WRITES}:touch", "record.mod_rev != command.mod_rev", "False"),
    ),
    bug(
        "tells no leader what is read from a follower",
        "a key slides whichever node it is read from",
        Edit(
            f"{_TOUCHES}.on_turn",
            "self._node.outbox.frame(leader).keys_read.append(keys_read)",
            "pass",
        ),
    ),
    bug(
        "touches a key once and never again",
        "each read lets the time begin anew",
        Edit(
            f"{_TOUCHES}.on_read",
            "if reported_ms is not None and now_ms - reported_ms < tenth_ms:",
            "if reported_ms is not None:",
        ),
    ),
    bug(
        "lets keys go that are bound to a session",
        "a key that is bound goes with its session alone",
        Edit(
            "raftcache.store.state.table:RecordTable.summarize_non_ephemeral",
            "not is_ephemeral",
            "True",
        ),
        world="full_cache",
    ),
    bug(
        "lets a key go that was written since",
        "what goes is what was not used, as it was",
        Edit(f"{_WRITES}:evict_all", "mod_revs.get(key) == command.mod_rev", "key in mod_revs"),
        world="full_cache",
    ),
    bug(
        "lets a key go that the same entry writes",
        "a condition does not fail for want of room",
        Edit(f"{_ROOM}.choose", "key not in kept", "True"),
        Edit(f"{_ROOM}._sample", "each[2] not in kept", "True"),
        world="full_cache",
    ),
    bug(
        "eviction: chooses a key that an unapplied entry names",
        "a write does not count on a key that is about to lose its deadline",
        Edit(f"{_LEDGER}._keys_in_use", "effect.assumptions.keys", "()"),
        world="full_cache",
    ),
    bug(
        "eviction: a write counts on the old value of an evicted key",
        "the memory of an evicted key is used only once",
        Edit(f"{_ASSUMPTIONS}.find", "key in self._chosen", "False"),
        world="full_cache",
    ),
    bug(
        "eviction: counts a key twice that is deleted first",
        "memory stays reserved for the entry that counts on it",
        Edit(f"{_LEDGER}._freed_early", "effect.assumptions.sizes_to_check(evicted)", "()"),
        world="full_cache",
    ),
    bug(
        "eviction: removes a key that has lost its deadline",
        "the store checks the policy when it applies an eviction",
        Edit(f"{_WRITES}:evict_all", "command.volatile", "False"),
        world="full_cache",
    ),
    bug(
        "lets keys go though nothing may",
        "without eviction, a write without room is refused",
        Edit("raftcache.node.memory.evictor:evictable_bytes", 'eviction == "none"', "False"),
        world="full_cache",
    ),
    bug(
        "forgets what entries on their way will add",
        "what is on its way takes room too",
        Edit(
            f"{_LEDGER}.begin_entry",
            "self.free -= sum([effect.added - effect.freed for _, effect in self.unapplied])",
            "pass",
        ),
        world="full_cache",
    ),
)
