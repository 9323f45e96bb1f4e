"""The warning about subscriptions to keyspace events that are never published."""

from collections.abc import Iterable

from raftcache.operations import KEY_EVENTS
from raftcache.status import Status


def subscription_warnings(statuses: Iterable[Status]) -> tuple[str, ...]:
    """Return a warning if the latest leader knows of such subscriptions."""
    leaders = (status for status in statuses if status.role == "leader")
    names = max(leaders, key=lambda status: status.term or 0, default=Status()).redis_unserved
    return (unserved_warning(names),) if names else ()


def unserved_warning(names: Iterable[str]) -> str:
    """Return the warning for these channels and patterns."""
    return (
        f"subscribers of {', '.join(names)} get no keyspace notifications. Raft Cache publishes "
        f"only these events: {', '.join(KEY_EVENTS)}. Subscribe to `set` for every write to a "
        "string, or to `changed` for every write to a collection "
        "(docs/reference/redis.md#keyspace-notifications)"
    )
