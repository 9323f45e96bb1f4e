"""Seeded bugs in the nodes' support for scripts: write barriers, range conditions and flushes."""

from ..bug import Edit, bug

_BARRIERS = "raftcache.node.requests.write_barriers"

SCRIPT_BUGS = (
    bug(
        "grants a hold before earlier writes are committed",
        "the reads of a holder see all writes that were not delayed",
        Edit(
            f"{_BARRIERS}:WriteBarriers.confirm",
            "node.raft.state.commit_index >= barrier.last_index",
            "True",
        ),
    ),
    bug(
        "lets the flush of a wider range pass a hold",
        "a hold delays every write that concerns its databases",
        Edit(
            "raftcache.store.apply.database_locks:writes_to",
            "any(prefix in span for prefix in prefixes)",
            "False",
        ),
    ),
    bug(
        "takes as many keys in a range for the same keys",
        "no key of the range may be newer than `max_create_rev`",
        Edit("raftcache.store.apply.transactions:_is_met_by_range", "max(part) > newest", "False"),
        world="edits",
    ),
    bug(
        "leaves the bound keys of a large flush to be freed later",
        "a flush spares or deletes bound keys at once",
        Edit("raftcache.store.apply.flushes:_special_keys", "key in span", "False"),
        world="small_limits",
    ),
)
