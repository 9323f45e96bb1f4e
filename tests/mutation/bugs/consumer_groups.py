"""Seeded bugs in the consumer groups of streams."""

from ..bug import Edit, bug

_PACKAGE = "raftcache.store.collections.consumer_groups"
_DELIVER = f"{_PACKAGE}.deliveries:deliver"
_LOAD = "raftcache.store.snapshots.collections:CollectionLoader.finish"

CONSUMER_GROUP_BUGS = (
    bug(
        "group: advances only to the first delivered entry",
        "no new entry is delivered twice",
        Edit(_DELIVER, "group.last_id = ids[-1]", "group.last_id = ids[0]"),
    ),
    bug(
        "group: records only the first delivered entry as pending",
        "a delivered entry is pending until it is acknowledged",
        Edit(_DELIVER, "with_progress(ids[start : start + share])", "ids[:1]"),
    ),
    bug(
        "group: leaves an entry with its old consumer after a rewind",
        "a pending entry has one consumer",
        Edit(_DELIVER, "earlier.get(entry_id)", "None"),
    ),
    bug(
        "group: counts an acknowledgement without storing it",
        "no acknowledgement is lost",
        Edit(f"{_PACKAGE}.deliveries:acknowledge", "draft.finish()", "stream"),
    ),
    bug(
        "group: keeps the idle time of a claimed entry",
        "of two consumers that claim an idle entry, only the first gets it",
        Edit(
            f"{_PACKAGE}.deliveries:_claimed",
            "now_ms - action.idle_ms",
            "old.delivered_ms if old else now_ms - action.idle_ms",
        ),
    ),
    bug(
        "group: keeps the pending entries of a destroyed group",
        "a new group with the same name starts without pending entries",
        Edit(f"{_PACKAGE}.management:destroy_group", "records.PENDING", "records.OWNED"),
    ),
    bug(
        "group: delivers without the cluster time",
        "idle times use the time stamps of log entries",
        Edit("raftcache.store.apply.elements:_write", "context.now_ms", "0"),
    ),
    bug(
        "group: is dropped when its stream is trimmed",
        "removing entries keeps the groups and their pending entries",
        Edit("raftcache.store.collections.values:Collection.with_root", "self.groups", "None"),
    ),
    bug(
        "group: is not loaded from a snapshot",
        "a restart loses no pending entry",
        Edit("raftcache.store.collections.values:from_pages", "roots[2]", "None"),
    ),
    bug(
        "group: loses the count of removed entries in a snapshot",
        "the lag of a group is the same after a restart",
        Edit(_LOAD, "stored.removals", "None"),
    ),
)
