"""Seeded bugs in transactions that span several log entries."""

from ..bug import Edit, bug, in_gateway

_OPEN = "raftcache.store.state.open_transactions"
_APPLY = "raftcache.store.apply"
_MEMORY = "raftcache.node.memory"
_MACHINE = "raftcache.store.machine:StateMachine"

LARGE_TRANSACTION_BUGS = (
    bug(
        "lets two transactions lock one database",
        "a database has one writing transaction at a time",
        Edit(f"{_APPLY}.large_transactions:_begin", "transactions.locked_databases", "()"),
    ),
    bug(
        "does not cache the refusal of a write to a locked database",
        "a write that is sent again with a new number is applied at most once",
        Edit(f"{_APPLY}.database_locks:refusal_by_lock", "type(command.op) in _REFUSING", "False"),
    ),
    bug(
        "commits a transaction over a requeued element",
        "any change of a locked database, except expiry and eviction, aborts its transaction",
        Edit(f"{_OPEN}:OpenTransactions.on_change", "kind not in {EXPIRE, EVICT}", "False"),
    ),
    bug(
        "replaces a pre-image at the second change of its key",
        "a transaction sees its databases as of its begin",
        Edit(f"{_OPEN}:_keep_pre_image", "key not in transaction.pre_images", "True"),
    ),
    bug(
        "hides a key from a transaction when it expires",
        "a transaction has one point in time",
        Edit(
            f"{_APPLY}.transaction_view:TransactionView.get",
            "key in pre_images",
            "key in pre_images and self._keyspace.has(key)",
        ),
    ),
    bug(
        "counts on the memory of a staged key that has expired",
        "a transaction reserves all memory that its commit adds",
        Edit(f"{_OPEN}:OpenTransactions.on_change", "transaction.grow(key, size)", "None"),
    ),
    bug(
        "does not count the pages that an action replaces",
        "the pre-images of all transactions stay within their limit",
        Edit(
            "raftcache.store.state.keyspace:Keyspace.count_edit",
            "replaced_bytes(before, after)",
            "0",
        ),
    ),
    bug(
        "does not count the pages that a commit replaces",
        "the pre-images of all transactions stay within their limit",
        Edit(f"{_APPLY}.context:StagedChanges.count_edit", "replaced_bytes(before, after)", "0"),
    ),
    bug(
        "does not count the pre-image of a deleted collection",
        "the pre-images of all transactions stay within their limit",
        Edit(f"{_OPEN}:_keep_pre_image", "not keeps_pages", "False"),
    ),
    bug(
        "reserves memory for every chunk",
        "a transaction that frees as much as it adds works in a full cache, in any order",
        Edit(f"{_OPEN}:OpenTransaction.reserved_after", 'step == "commit"', 'step != "reserve"'),
    ),
    bug(
        "loads a transaction without the pages that it has counted",
        "§7: a node that installs a snapshot aborts the same transactions",
        Edit(
            "raftcache.store.snapshots.transactions:TransactionLoader.add_replaced",
            "made.sizes",
            "()",
        ),
    ),
    bug(
        "evicts staged keys to make room for their own transaction",
        "a commit stays within `cache.max_bytes`",
        Edit(f"{_MEMORY}.evictor:Evictor.staged_by", "number is None", "True"),
    ),
    bug(
        "examines all staged keys at each step of a transaction",
        "the work of a step does not grow with the steps before it",
        Edit(f"{_MEMORY}.staged_keys:StagedKeys.update", "len(staged) - self._examined", "None"),
    ),
    bug(
        "keeps the size of a staged key that has expired",
        "a transaction may evict all keys that it has not staged",
        Edit(
            f"{_MEMORY}.evictable_keys:EvictableKeys._on_changed", "staged.on_changed(keys)", "None"
        ),
    ),
    bug(
        "passes over each deleted key in the range of a transaction",
        "the work of a step does not grow with the steps before it",
        Edit(
            "raftcache.store.state.containers:OrderedKeys.keys_around",
            "count <= _SKIPPED_MAX",
            "True",
        ),
    ),
    bug(
        "does not renew transactions after an election",
        "a failover is only a delay",
        Edit(f"{_OPEN}:OpenTransactions.begin_term", "self.values()", "()"),
    ),
    bug(
        "ends no transaction while nobody writes",
        "the lock and the memory of a dead gateway are released",
        Edit(f"{_MACHINE}.next_deadline_ms", "keyspace.transactions.next_deadline_ms", "first_ms"),
    ),
    bug(
        "lets later chunks into the snapshot of a transaction",
        "§7: a snapshot is the state at one index",
        Edit(
            "raftcache.store.snapshots.transactions:copy_of",
            "transaction.staged.copy()",
            "transaction.staged",
        ),
    ),
    bug(
        "loads a staged deletion from a snapshot as an empty value",
        "§7: a node that installs a snapshot commits the same transaction",
        Edit(
            "raftcache.store.snapshots.transactions:TransactionLoader.add",
            "record if record.mod_rev else None",
            "record",
        ),
    ),
    bug(
        "restores a backup with its open transactions",
        "no transaction is committed without the chunks that followed a backup",
        Edit(
            "raftcache.storage.restore:RestoredSnapshot.__init__",
            "keyspace.transactions.clear()",
            "None",
        ),
    ),
    bug(
        "does not run an aborted transaction again",
        "every transaction within the limits commits",
        in_gateway("chunking.large_transactions:run", "aborts < ATTEMPTS_MAX", "aborts < 1"),
    ),
)
