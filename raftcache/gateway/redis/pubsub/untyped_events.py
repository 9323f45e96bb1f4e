"""Compatibility with 0.5.0: its nodes can't select the events of one type of collection."""

from raftcache.errors import BadRequest
from raftcache.gateway.redis.backend.watches import Changes, Watch
from raftcache.operations import DatabaseEvent, SelectedEvent


async def poll_any_node(watch: Watch, timeout_ms: int, wanted: frozenset[DatabaseEvent]) -> Changes:
    """Poll a watch. If the node knows no types, report the changes of all types, to miss none."""
    try:
        return await watch.poll(timeout_ms, wanted)
    except BadRequest:
        originals = {(database, _untyped(event)): event for database, event in wanted}
        if originals.keys() == wanted:
            raise
    changes = await watch.poll(timeout_ms, frozenset(originals))
    notifications = [
        (rev, database, originals[database, event], key)
        for rev, database, event, key in changes.notifications
    ]
    return changes._replace(notifications=notifications)


def _untyped(event: SelectedEvent) -> SelectedEvent:
    if event.startswith("emptied:"):
        return "del"
    return "changed" if event.startswith("changed:") else event
