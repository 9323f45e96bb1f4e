"""Seeded bugs in the trees, snapshots and memory accounting of collections."""

from ..bug import Edit, bug

_PACKAGE = "raftcache.store.collections"
_WITH_CHILD = f"{_PACKAGE}.tree:_with_child"

COLLECTION_BUGS = (
    bug(
        "keeps the old count of a child in its branch",
        "a branch knows the number of elements of each child",
        Edit(_WITH_CHILD, "tuple(new_counts)", "branch.counts"),
    ),
    bug(
        "counts the pages before a key instead of their elements",
        "the rank of a member is the number of those before it",
        Edit(
            f"{_PACKAGE}.tree:first_rank",
            "sum(node.counts[:index])",
            "index",
        ),
    ),
    bug(
        "keeps a popped member in the order of members",
        "both trees of a sorted set have the same members",
        Edit(
            f"{_PACKAGE}.removals:pop", 'sorted(fields["members"])', 'sorted(fields["members"])[:1]'
        ),
    ),
    bug(
        "pops from the end of a page in the order from its start",
        "a pop returns the outermost element first",
        Edit(f"{_PACKAGE}.tree:without_end", "-1 if last else 1", "1"),
    ),
    bug(
        "writes only the first page of each slice to a snapshot",
        "a snapshot has all pages of a collection",
        Edit(
            "raftcache.store.snapshots.writer:SnapshotRun._page_slices",
            "taken.append(ahead[1])",
            "pass",
        ),
    ),
    bug(
        "loads a stream without its last ID",
        "the IDs of a stream only grow, also after a restart",
        Edit(
            "raftcache.store.snapshots.collections:CollectionLoader.finish",
            "stored.last_id",
            "None",
        ),
    ),
    bug(
        "counts a replaced page with its old size",
        "the memory of a collection is the sum over its pages",
        Edit(_WITH_CHILD, "branch.size - old.size + new.size", "branch.size"),
    ),
    bug(
        "admits elements as if they needed no memory",
        "collections stay within `cache.max_bytes`",
        Edit(
            f"{_PACKAGE}.execute:growth",
            "payload + firsts + new_pages * pages.PAGE_BYTES + _NUMBER_BYTES",
            "0",
        ),
    ),
    bug(
        "forgets the popped elements of a session with many results",
        "the result of a pop is always saved",
        Edit("raftcache.store.state.sessions:Sessions.record", "has_elements([result])", "False"),
    ),
    bug(
        "returns held elements to the other end of their list",
        "held elements return to their place",
        Edit(
            "raftcache.store.apply.unacknowledged_pops:requeue",
            "not origin.last",
            "origin.last",
        ),
    ),
    bug(
        "restores the old TTL of a key when held elements return",
        "a key that exists keeps its TTL",
        Edit("raftcache.store.apply.unacknowledged_pops:requeue", "before or origin", "origin"),
    ),
)
