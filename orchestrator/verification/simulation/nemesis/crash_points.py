"""Crash points: moments between two steps of a node at which a crash must do no harm.

Random crashes rarely hit them. So each run selects some, and forces a crash, a power cut, a pause
or an isolation there. Each is a point that processes report, with a condition on the process and on
the data involved.
"""

from collections.abc import Callable, Iterable
from functools import lru_cache
from random import Random
from typing import Any, Final, NamedTuple, TypeAlias

from raftcache.node.interfaces import Effects
from raftcache.protocol.peer import PeerFrame
from raftcache.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    InstallSnapshotResponse,
    Message,
    PreVoteResponse,
    RequestVote,
    RequestVoteResponse,
    TimeoutNow,
)
from raftcache.raft.types import Role
from raftcache.storage.snapshot_file import NEXT_SNAPSHOT_NAME
from raftcache.storage.snapshot_receiver import INCOMING_PREFIX
from raftcache.storage.wal import Batch
from raftcache.storage.wal_format import NEXT_NAME

from ..world.calls import peer_frame
from ..world.network import isolated
from ..world.process import Killed, Process
from .injector import FaultInjector

FORCED_MAX = 3
"""How often one crash point is used in a run."""

When: TypeAlias = Callable[[Process, Any], object]
"""Returns whether a process is at the crash point, given what it reports."""


class Point(NamedTuple):
    """A crash point."""

    name: str
    group: str
    """Its group: some groups need other faults."""
    reported: str
    """The name under which processes report it."""
    when: When


def _leads(process: Process) -> bool:
    return process.is_open and process.server.raft.is_leader


def _just_elected(process: Process) -> bool:
    """Return whether it leads, and its no-op is not yet on its own disk."""
    return _leads(process) and (
        process.server.raft.state.persisted_index < process.server.raft.state.term_start_index
    )


def _is_candidate(process: Process) -> bool:
    return process.is_open and process.server.raft.state.role is Role.CANDIDATE


def _if(test: Callable[[Process], object]) -> When:
    """Return a condition on the process only."""
    return lambda process, _: test(process)


_leading = _if(_leads)
_elected = _if(_just_elected)
_starting = _if(lambda process: not process.is_open)
_overwrites = _if(lambda process: process.writer.overwrites)


def _writes(
    test: Callable[[Batch], object], by: Callable[[Process], bool] = lambda _: True
) -> When:
    """Return a condition: the process writes such a batch to its log."""
    return lambda process, batches: by(process) and any(map(test, batches))


def _has_vote(batch: Batch) -> object:
    return batch.hard_state is not None and batch.hard_state.voted_for


_vote_for_another = _writes(_has_vote, lambda process: not _is_candidate(process))
_own_vote = _writes(_has_vote, _is_candidate)
_term_alone = _writes(lambda batch: batch.hard_state and not batch.hard_state.voted_for)
_follower_entries = _writes(lambda batch: batch.entries, lambda process: not _leads(process))
_leader_entries = _writes(lambda batch: batch.entries, _leads)
_first_entry = _writes(lambda batch: batch.entries, _just_elected)
_base = _writes(lambda batch: batch.base is not None)


@lru_cache(maxsize=1)
def _frame(data: bytes) -> PeerFrame:
    return peer_frame(data)


def _has(part: str) -> When:
    """Return a condition: the frame between nodes has such a part."""
    return lambda _, data: getattr(_frame(data), part)


def _sends(kind: type[Message], test: Callable[[Any], object] = lambda _: True) -> When:
    """Return a condition: the frame between nodes has such a message."""
    return lambda _, data: any(
        isinstance(message, kind) and test(message) for message in _frame(data).messages
    )


_vote_granted = _sends(RequestVoteResponse, lambda one: one.vote_granted)
_pre_vote_granted = _sends(PreVoteResponse, lambda one: one.vote_granted)
_appends = _sends(AppendEntries, lambda one: one.entries)
_ack = _sends(AppendEntriesResponse, lambda one: one.success and one.match_index > 0)
_rejection = _sends(AppendEntriesResponse, lambda one: not one.success)
_read_round = _sends(AppendEntries, lambda one: one.read_round > 0)


def _commit_news(process: Process, data: bytes) -> object:
    known = process.server.store.last_applied
    return _sends(AppendEntries, lambda one: one.leader_commit > known)(process, data)


def _file(part: str) -> When:
    """Return a condition: the change is to a file with such a name."""
    return lambda _, path: part in path.rpartition("/")[2]


def _after(call: str, part: str, now: str = "sync_directory") -> tuple[str, When]:
    """Return the moment before a change to the disk, if the last one was a call for such a file."""

    def when(process: Process, _detail: object) -> bool:
        last_call, _, path = process.last_change.partition(" ")
        return last_call == call and part in path.rpartition("/")[2]

    return f"disk {now}", when


def _running_segment(process: Process, path: str) -> bool:
    return process.is_open and path.endswith(".seg")


def _leader_replies(process: Process, effects: Effects) -> bool:
    return _leads(process) and bool(effects.replies)


def _follower_replies(process: Process, effects: Effects) -> bool:
    return not _leads(process) and bool(effects.replies)


def _restores(process: Process, _effects: object) -> bool:
    snapshots = process.server.snapshots
    return snapshots is not None and snapshots.is_restoring


_TABLE: Final[dict[str, tuple[tuple[str, str, When], ...]]] = {
    "votes": (
        ("before a vote for another is written", "write", _vote_for_another),
        ("between a vote's write and its sync", "sync", _vote_for_another),
        ("between a vote's sync and its answer", "synced", _vote_for_another),
        ("before the answer with a vote leaves", "send", _vote_granted),
        ("after the answer with a vote has left", "sent", _vote_granted),
        ("before a candidate's own vote is synced", "sync", _own_vote),
        ("between a candidate's own vote and its requests", "synced", _own_vote),
        ("between two of a candidate's requests", "sent", _sends(RequestVote)),
        ("before a new term without a vote is synced", "sync", _term_alone),
        ("after a pre-vote was granted", "sent", _pre_vote_granted),
        ("a vote has arrived and is not yet counted", "frame", _vote_granted),
    ),
    "offices": (
        ("an election is won and nobody knows", "turned", _elected),
        ("before a leader's first entry is written", "write", _first_entry),
        ("between a leader's first entry and its commit", "synced", _first_entry),
    ),
    "entries": (
        ("before a follower writes entries", "write", _follower_entries),
        ("between a follower's write and its sync", "sync", _follower_entries),
        ("between a follower's sync and its acknowledgement", "synced", _follower_entries),
        ("before an acknowledgement leaves", "send", _ack),
        ("after an acknowledgement has left", "sent", _ack),
        ("before a leader writes its own entries", "write", _leader_entries),
        ("between a leader's write and its sync", "sync", _leader_entries),
        ("after a leader's sync", "synced", _leader_entries),
        ("between a leader's entries to one follower and the next", "sent", _appends),
        ("before a group of batches is synced", "sync", lambda _, batches: len(batches) > 1),
        ("a commit is known and not applied", "frame", _commit_news),
    ),
    "overwriting": (
        ("before an entry is overwritten", "write", _overwrites),
        ("between overwriting an entry and the sync", "sync", _overwrites),
        ("after an entry was overwritten", "synced", _overwrites),
        ("after a rejection has left", "sent", _rejection),
    ),
    "answers": (
        ("between a leader's decision and its replies", "turned", _leader_replies),
        ("between a follower's decision and its replies", "turned", _follower_replies),
        ("between two replies", "replied", lambda *_: True),
        ("a leader has asked a majority about a read", "sent", _read_round),
        ("a request is handed on", "sent", _has("forwarded")),
        ("before a handed-on request's answer leaves", "send", _has("answers")),
        ("a handed-on request's answer has arrived", "frame", _has("answers")),
    ),
    "handing over": (
        ("before the order to campaign leaves", "send", _sends(TimeoutNow)),
        ("after the order to campaign has left", "sent", _sends(TimeoutNow)),
        ("the order to campaign has arrived", "frame", _sends(TimeoutNow)),
    ),
    "stopping": (("while a node stops", "turned", _if(lambda process: process.stopping)),),
    "files": (
        ("before the next segment is made", "disk create", _file(NEXT_NAME)),
        ("before a segment is renamed", "disk rename", _file(NEXT_NAME)),
        ("between a segment's rename and its directory's sync", *_after("rename", NEXT_NAME)),
        (
            "between a segment's publication and the old one's seal",
            *_after("sync_directory", "", "write"),
        ),
        ("before a segment is freed", "disk remove", _running_segment),
        ("between a segment's removal and its directory's sync", *_after("remove", ".seg")),
        ("while the log is read back", "disk write", _starting),
        ("between reading the log back and its sync", "disk sync", _starting),
        ("while the directory is put right at a start", "disk sync_directory", _starting),
    ),
    "snapshots": (
        ("before a snapshot's file is made", "disk create", _file(NEXT_SNAPSHOT_NAME)),
        ("in the middle of a snapshot's file", "disk write", _file(NEXT_SNAPSHOT_NAME)),
        ("before a snapshot is synced", "disk sync", _file(NEXT_SNAPSHOT_NAME)),
        ("before a snapshot is renamed", "disk rename", _file(NEXT_SNAPSHOT_NAME)),
        (
            "between a snapshot's rename and its directory's sync",
            *_after("rename", NEXT_SNAPSHOT_NAME),
        ),
        ("between a snapshot and the news of it", "job done", _after("sync_directory", "")[1]),
        ("before an old snapshot is removed", "disk remove", _file("snapshot-0")),
    ),
    "installing": (
        ("a chunk of a snapshot has left", "send bulk", _has("chunks")),
        ("a chunk of a snapshot has arrived", "frame", _has("chunks")),
        ("a chunk's acknowledgement has left", "sent", _has("acks")),
        ("before a received snapshot is synced", "disk sync", _file(INCOMING_PREFIX)),
        ("before a received snapshot is renamed", "disk rename", _file(INCOMING_PREFIX)),
        (
            "between a received snapshot's rename and its directory's sync",
            *_after("rename", INCOMING_PREFIX),
        ),
        ("while a snapshot is put in force", "turned", _restores),
        ("before the log restarts behind a snapshot", "write", _base),
        ("between the log's restart and its sync", "sync", _base),
        ("between the log's restart and the acknowledgement", "synced", _base),
        ("before a snapshot is acknowledged", "send", _sends(InstallSnapshotResponse)),
    ),
    "time": (
        ("after a leader's tick", "tick", _leading),
        ("the disk was heard and nothing done about it", "disk heard", lambda *_: True),
        ("a request was taken in", "request", lambda *_: True),
    ),
}

POINTS: Final = {
    name: Point(name, group, reported, when)
    for group, rows in _TABLE.items()
    for name, reported, when in rows
}
"""Every crash point, by name."""

NEEDS: Final[dict[str, tuple[tuple[str, ...], dict[str, Any]]]] = {
    "overwriting": (("isolate", "scatter", "isolate"), {"nodes": 3}),
    "handing over": (("transfer", "transfer", "stop"), {"nodes": 3}),
    "stopping": (("stop",), {}),
    "snapshots": (("snapshot",), {"snapshot_log_bytes": 700}),
    "installing": (
        ("away", "away"),
        {"nodes": 3, "snapshot_log_bytes": 300, "tail_bytes": 0, "held_bytes": 0},
    ),
}
"""The faults or settings that a group needs to be reached."""


def watch_points(faults: FaultInjector, names: Iterable[str], seed: int | str) -> None:
    """Force something at these points, each after it was passed a few times."""
    for name in names:
        point = POINTS[name]
        callback = _forcing(faults, point, Random(f"{seed}/point/{name}"))
        faults.cluster.watched.setdefault(point.reported, []).append(callback)


def _forcing(faults: FaultInjector, point: Point, random: Random) -> Callable[[Process, Any], None]:
    profile = faults.cluster.profile
    left = FORCED_MAX
    passes_max = min(profile.point_passes, 1) if point.group in NEEDS else profile.point_passes
    passes = random.randint(0, passes_max)

    def callback(process: Process, detail: object) -> None:
        nonlocal left, passes
        if left == 0 or process.paused:
            return
        if not process.is_open and not point.reported.startswith("disk "):
            return  # A node that is no member yet has nothing to lose.
        if not point.when(process, detail):
            return
        if passes > 0:
            passes -= 1
            return
        left -= 1
        passes = random.randint(0, passes_max)
        faults.cluster.record.points[point.name] += 1
        faults.cluster.record.event(point.name.encode())
        _force(faults, process, point.name, random)

    return callback


def _force(faults: FaultInjector, process: Process, point: str, random: Random) -> None:
    effect = random.choice(faults.cluster.profile.point_effects)
    name = process.name
    faults.cluster.note(f"{name}: {effect} {point}")
    if process.is_open and effect == "pause":
        faults.pause(random, name)
    elif process.is_open and effect == "isolate":
        faults.cut(random, isolated([name, *{*faults.cluster.names} - {name}]))
    else:
        process.crashes_host = process.is_open and effect == "power"
        raise Killed(point)
