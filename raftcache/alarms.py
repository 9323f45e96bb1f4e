"""Defines the kinds of alarms that nodes raise, and the message of each alarm.

On the wire, an alarm is ``CODE: SENTENCE``. Programs identify it with :meth:`Alarm.of`; the
sentence is only for people.
"""

from collections.abc import Sequence
from enum import StrEnum
from typing import Final, Self

from .common.text.program import PROGRAM

CACHE_IS_FULL: Final = "the cache is full"
CACHE_IS_ALMOST_FULL: Final = "the cache is almost full"
JOB_MEMORY_IS_FULL: Final = "the memory for jobs is full"
JOB_MEMORY_IS_ALMOST_FULL: Final = "the memory for jobs is almost full"
DISK_IS_FULL: Final = "the disk is full, or file descriptors have run out"
_WORKERS_WAIT: Final = "workers wait for memory"
IMPLIED_WARNINGS: Final = {
    CACHE_IS_FULL: CACHE_IS_ALMOST_FULL,
    JOB_MEMORY_IS_FULL: JOB_MEMORY_IS_ALMOST_FULL,
}
"""The warning that need not be shown beside each of these problems."""
_SEPARATOR: Final = ": "


class Alarm(StrEnum):
    """The kinds of alarms. The value is the code."""

    CACHE_ALMOST_FULL = "cache_almost_full"
    DATA_IS_GONE = "data_is_gone"
    DIVERGED = "diverged"
    JOBS_ALMOST_FULL = "jobs_almost_full"
    LOG_DELETED = "log_deleted"
    LOST_ENTRIES = "lost_entries"
    NEVER_EVICT_DIFFERS = "never_evict_differs"
    """No node reports this alarm. It is derived by comparing the statuses of the nodes."""
    NO_SPACE = "no_space"
    NOT_RESTORED = "not_restored"
    OVER_QUOTA = "over_quota"
    REMOVED = "removed"
    SLOW_DISK = "slow_disk"
    SNAPSHOT_LOST = "snapshot_lost"
    SOLE_VOTER = "sole_voter"
    TOO_MANY_CLIENTS = "too_many_clients"
    TRUSTED_KEYS_DIFFER = "trusted_keys_differ"
    """No node reports this alarm. It is derived by comparing the statuses of the nodes."""
    WORKERS_WAIT = "workers_wait"

    @classmethod
    def of(cls, alarm: str) -> Self | None:
        """Return the kind of an alarm, or None if this release does not know its code."""
        code = code_of(alarm)
        return next((kind for kind in cls if kind == code), None)


def code_of(alarm: str) -> str:
    """Return the code of an alarm, even if this release does not know the code."""
    return alarm.partition(_SEPARATOR)[0]


def sentence_of(alarm: str) -> str:
    """Return an alarm without its code."""
    return alarm.partition(_SEPARATOR)[2]


def memory_problem_of(alarm: str) -> str | None:
    """Return a short description of a memory alarm, or None for any other alarm.

    A memory alarm concerns the whole cluster, not a single node.
    """
    match Alarm.of(alarm):
        case Alarm.OVER_QUOTA:
            return CACHE_IS_FULL if CACHE_IS_FULL in alarm else JOB_MEMORY_IS_FULL
        case Alarm.CACHE_ALMOST_FULL:
            return CACHE_IS_ALMOST_FULL
        case Alarm.JOBS_ALMOST_FULL:
            return JOB_MEMORY_IS_ALMOST_FULL
        case Alarm.WORKERS_WAIT:
            return _WORKERS_WAIT
        case _:
            return None


def _alarm(kind: Alarm, sentence: str) -> str:
    return f"{kind}{_SEPARATOR}{sentence}"


DISK_FULL: Final = _alarm(Alarm.NO_SPACE, f"{DISK_IS_FULL}. Free some space, or raise `ulimit -n`")
DISK_SHORT: Final = _alarm(
    Alarm.NO_SPACE, "the disk has no room for the next snapshot. Free some space"
)
SNAPSHOT_STALLED: Final = _alarm(
    Alarm.SLOW_DISK, "writes wait for a snapshot that does not advance: see the log"
)
SOLE_VOTER: Final = _alarm(
    Alarm.SOLE_VOTER,
    "reads and writes wait until a second node votes in the restored cluster. Start the other "
    "nodes, and let them load the data",
)


def slow_write(limit_ms: int) -> str:
    """Return the alarm for a disk that is too slow for a leader."""
    return _alarm(
        Alarm.SLOW_DISK,
        f"a write took longer than {limit_ms} ms: this node does not lead while another could. "
        "See what else uses the disk",
    )


def snapshot_lost(index: int) -> str:
    """Return the alarm for a node whose log begins at ``index``, without a snapshot up to there."""
    return _alarm(
        Alarm.SNAPSHOT_LOST,
        f"no sound snapshot reaches entry {index}, where the log begins; "
        "the node still votes and stores entries, and waits for the leader's snapshot",
    )


def log_deleted(paths: Sequence[str], failure: str, *, is_cluster_deleted: bool = False) -> str:
    """Return the alarm for a running node that has lost these files, and has not replaced them."""
    more = f" (the first of {len(paths)} files)" if len(paths) > 1 else ""
    if is_cluster_deleted:
        remedy = "The cluster's folder was deleted, so a stop stores nothing: run `snapshot save`"
    elif failure:
        remedy = (
            f"It can't store its data again: {failure}. "
            "Correct that, and restart the node if this alarm stays"
        )
    else:
        remedy = "It stores its data again when its directory is in place, or when it is stopped"
    return _alarm(
        Alarm.LOG_DELETED,
        f"{paths[0]} is missing or was replaced{more}, so the node acknowledges no writes. "
        f"{remedy}. Do not kill it: its memory may have the only copy",
    )


def lost_entries(follower: str) -> str:
    """Return the alarm for a follower that has lost entries."""
    return _alarm(
        Alarm.LOST_ENTRIES,
        f"{follower} lacks entries that it had confirmed: its directory is outdated, or a copy "
        "of it is in use elsewhere. Stop the node, move its directory away, and start it again",
    )


def follower_with_lost_entries(alarm: str) -> str | None:
    """Return the follower that :func:`lost_entries` names, or None for any other alarm."""
    return sentence_of(alarm).partition(" ")[0] if Alarm.of(alarm) is Alarm.LOST_ENTRIES else None


def data_is_gone(lost: Sequence[str], voters: int) -> str:
    """Return the alarm for a cluster that has lost its data."""
    return _alarm(
        Alarm.DATA_IS_GONE,
        f"{', '.join(lost)} lost their state, too many of {voters} voters: nobody can tell what "
        "was committed. If their data was on disk, put their directories back. Otherwise, "
        "create a new cluster from what another node has (docs/operate/troubleshooting.md)",
    )


def node_diverged(name: str, index: int) -> str:
    """Return the alarm for a node whose state differs from that of the majority."""
    return _alarm(
        Alarm.DIVERGED,
        f"{name} has a different state than most nodes after entry {index}: "
        f"replace it with an empty directory, or with `{PROGRAM} replace {name}`",
    )


def all_diverged(index: int) -> str:
    """Return the alarm for a cluster in which no majority has the same state."""
    return _alarm(
        Alarm.DIVERGED,
        f"after entry {index} the nodes' states differ, and no majority agrees: "
        "stop writing, and restore a snapshot",
    )


def never_evict_differs(missing: Sequence[str]) -> str:
    """Return the alarm for a node that lacks these prefixes, which other nodes protect."""
    return _alarm(
        Alarm.NEVER_EVICT_DIFFERS,
        f"its cache.never_evict lacks {', '.join(missing)}, unlike that of another node, so these "
        "keys can be evicted while it leads. Give all nodes the same setting",
    )


def not_restored(path: str) -> str:
    """Return the alarm for a node that was told to restore something, but has other data."""
    return _alarm(
        Alarm.NOT_RESTORED,
        f"{path} was not restored, and the node has other data. Keep both: to restore it, stop all "
        "nodes and start them with empty folders; to keep the present data, start the node "
        "without `restore` (docs/operate/troubleshooting.md)",
    )


def over_quota(reason: str) -> str:
    """Return the alarm for a full cache. ``reason`` is also in the errors of refused writes."""
    return _alarm(Alarm.OVER_QUOTA, f"writes are refused, because {reason}")


def cache_almost_full(percent: int, reason: str) -> str:
    """Return the alarm for a cache of which more than ``percent`` can't be evicted."""
    return _alarm(
        Alarm.CACHE_ALMOST_FULL,
        f"the cache is more than {percent}% full of data that can't be evicted: {reason}",
    )


def jobs_almost_full(percent: int, reason: str) -> str:
    """Return the alarm for job databases that use more than ``percent`` of their memory."""
    return _alarm(
        Alarm.JOBS_ALMOST_FULL, f"more than {percent}% of the memory for jobs is used: {reason}"
    )


def workers_wait(settings: str) -> str:
    """Return the alarm for workers that have used up their reserve. ``settings`` limit them."""
    return _alarm(
        Alarm.WORKERS_WAIT,
        f"{_WORKERS_WAIT}, because their reserve is used up. Remove finished jobs and results, or "
        f"raise {settings}",
    )


def removed(message: str) -> str:
    """Return the alarm for a removed node. ``message`` is also the error that requests get."""
    return _alarm(Alarm.REMOVED, message)


def too_many_clients(limit: int) -> str:
    """Return the alarm for a node that closes new connections."""
    return _alarm(
        Alarm.TOO_MANY_CLIENTS,
        f"new connections are closed, because the node has reached limits.clients ({limit:,}). "
        "Close unused clients, or raise that setting",
    )


def trusted_keys_differ(others: Sequence[str]) -> str:
    """Return the alarm for a node that trusts other credentials than these nodes."""
    return _alarm(
        Alarm.TRUSTED_KEYS_DIFFER,
        f"this node trusts other credentials than {', '.join(others)}. Copy the newest"
        " trusted.json to all nodes",
    )
