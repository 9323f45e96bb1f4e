"""Crash points: moments between two steps of a node at which a crash must do no harm.

Random crashes rarely hit them. So each run selects some, and forces a crash, a power cut, a pause
or an isolation there. Each is a point that processes report, with a condition on the process and on
the data involved. Its name is ``subject.moment``: what is being handled, and how far that has got.
"""

from collections.abc import Callable, Iterable
from random import Random
from typing import Any, Final, NamedTuple, TypeAlias

from raftcache.node.interfaces import Effects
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
from raftcache.storage.wal import WalBatch
from raftcache.storage.wal_format import NEXT_NAME

from ..world.calls import peer_frame
from ..world.network import isolated
from ..world.process import Killed, Process
from .injector import INJECTED, FaultInjector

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
    """The name under which processes report the crash point."""
    when: When


def _leads(process: Process) -> bool:
    return process.is_open and process.server.raft.is_leader


def _just_elected(process: Process) -> bool:
    """Return whether the node leads, and its no-op is not yet on its own disk."""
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
    test: Callable[[WalBatch], object], by: Callable[[Process], bool] = lambda _: True
) -> When:
    """Return a condition: the process writes such a batch to its log."""
    return lambda process, batches: by(process) and any(map(test, batches))


def _has_vote(batch: WalBatch) -> object:
    return batch.hard_state is not None and batch.hard_state.voted_for


_vote_for_another = _writes(_has_vote, lambda process: not _is_candidate(process))
_own_vote = _writes(_has_vote, _is_candidate)
_term_alone = _writes(lambda batch: batch.hard_state and not batch.hard_state.voted_for)
_follower_entries = _writes(lambda batch: batch.entries, lambda process: not _leads(process))
_leader_entries = _writes(lambda batch: batch.entries, _leads)
_first_entry = _writes(lambda batch: batch.entries, _just_elected)
_base = _writes(lambda batch: batch.base is not None)


def _has(part: str) -> When:
    """Return a condition: the frame between nodes has such a part."""
    return lambda _, data: getattr(peer_frame(data), part)


def _sends(kind: type[Message], test: Callable[[Any], object] = lambda _: True) -> When:
    """Return a condition: the frame between nodes has such a message."""
    return lambda _, data: any(
        isinstance(message, kind) and test(message) for message in peer_frame(data).messages
    )


_vote_granted = _sends(RequestVoteResponse, lambda message: message.vote_granted)
_pre_vote_granted = _sends(PreVoteResponse, lambda message: message.vote_granted)
_appends = _sends(AppendEntries, lambda message: message.entries)
_ack = _sends(AppendEntriesResponse, lambda message: message.success and message.match_index > 0)
_rejection = _sends(AppendEntriesResponse, lambda message: not message.success)
_read_round = _sends(AppendEntries, lambda message: message.read_round > 0)


def _commit_news(process: Process, data: bytes) -> object:
    known = process.server.store.last_applied
    return _sends(AppendEntries, lambda message: message.leader_commit > known)(process, data)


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
        ("vote.before_write", "write", _vote_for_another),
        ("vote.before_sync", "sync", _vote_for_another),
        ("vote.after_sync", "synced", _vote_for_another),
        ("vote.before_send", "send", _vote_granted),
        ("vote.after_send", "sent", _vote_granted),
        ("own_vote.before_sync", "sync", _own_vote),
        ("own_vote.after_sync", "synced", _own_vote),
        ("request_vote.after_send", "sent", _sends(RequestVote)),
        ("term.before_sync", "sync", _term_alone),
        ("pre_vote.after_send", "sent", _pre_vote_granted),
        ("vote.after_receive", "frame", _vote_granted),
    ),
    "new leaders": (
        ("election.after_win", "turned", _elected),
        ("noop.before_write", "write", _first_entry),
        ("noop.after_sync", "synced", _first_entry),
    ),
    "entries": (
        ("follower_entries.before_write", "write", _follower_entries),
        ("follower_entries.before_sync", "sync", _follower_entries),
        ("follower_entries.after_sync", "synced", _follower_entries),
        ("append_ack.before_send", "send", _ack),
        ("append_ack.after_send", "sent", _ack),
        ("leader_entries.before_write", "write", _leader_entries),
        ("leader_entries.before_sync", "sync", _leader_entries),
        ("leader_entries.after_sync", "synced", _leader_entries),
        ("leader_entries.after_send", "sent", _appends),
        ("group_commit.before_sync", "sync", lambda _, batches: len(batches) > 1),
        ("commit_index.after_receive", "frame", _commit_news),
    ),
    "replacing entries": (
        ("overwrite.before_write", "write", _overwrites),
        ("overwrite.before_sync", "sync", _overwrites),
        ("overwrite.after_sync", "synced", _overwrites),
        ("append_rejection.after_send", "sent", _rejection),
    ),
    "replies": (
        ("leader_reply.before_send", "turned", _leader_replies),
        ("follower_reply.before_send", "turned", _follower_replies),
        ("reply.after_send", "replied", lambda *_: True),
        ("read_heartbeat.after_send", "sent", _read_round),
        ("forwarded_request.after_send", "sent", _has("forwarded")),
        ("forwarded_reply.before_send", "send", _has("answers")),
        ("forwarded_reply.after_receive", "frame", _has("answers")),
    ),
    "leadership transfer": (
        ("timeout_now.before_send", "send", _sends(TimeoutNow)),
        ("timeout_now.after_send", "sent", _sends(TimeoutNow)),
        ("timeout_now.after_receive", "frame", _sends(TimeoutNow)),
    ),
    "stopping": (("shutdown.in_progress", "turned", _if(lambda process: process.stopping)),),
    "log files": (
        ("segment.before_create", "disk create", _file(NEXT_NAME)),
        ("segment.before_rename", "disk rename", _file(NEXT_NAME)),
        ("segment.after_rename", *_after("rename", NEXT_NAME)),
        ("segment.before_seal", *_after("sync_directory", "", "write")),
        ("segment.before_remove", "disk remove", _running_segment),
        ("segment.after_remove", *_after("remove", ".seg")),
        ("recovery.before_write", "disk write", _starting),
        ("recovery.before_sync", "disk sync", _starting),
        ("recovery.before_directory_sync", "disk sync_directory", _starting),
    ),
    "snapshots": (
        ("snapshot.before_create", "disk create", _file(NEXT_SNAPSHOT_NAME)),
        ("snapshot.before_write", "disk write", _file(NEXT_SNAPSHOT_NAME)),
        ("snapshot.before_sync", "disk sync", _file(NEXT_SNAPSHOT_NAME)),
        ("snapshot.before_rename", "disk rename", _file(NEXT_SNAPSHOT_NAME)),
        ("snapshot.after_rename", *_after("rename", NEXT_SNAPSHOT_NAME)),
        ("snapshot.after_directory_sync", "job done", _after("sync_directory", "")[1]),
        ("snapshot.before_remove", "disk remove", _file("snapshot-0")),
    ),
    "receiving snapshots": (
        ("chunk.before_send", "send bulk", _has("chunks")),
        ("chunk.after_receive", "frame", _has("chunks")),
        ("chunk_ack.after_send", "sent", _has("acks")),
        ("received_snapshot.before_sync", "disk sync", _file(INCOMING_PREFIX)),
        ("received_snapshot.before_rename", "disk rename", _file(INCOMING_PREFIX)),
        ("received_snapshot.after_rename", *_after("rename", INCOMING_PREFIX)),
        ("restore.in_progress", "turned", _restores),
        ("log_reset.before_write", "write", _base),
        ("log_reset.before_sync", "sync", _base),
        ("log_reset.after_sync", "synced", _base),
        ("install_ack.before_send", "send", _sends(InstallSnapshotResponse)),
    ),
    "event loop": (
        ("leader_tick.after_receive", "tick", _leading),
        ("disk_completion.after_receive", "disk heard", lambda *_: True),
        ("request.after_receive", "request", lambda *_: True),
    ),
}

POINTS: Final = {
    name: Point(name, group, reported, when)
    for group, rows in _TABLE.items()
    for name, reported, when in rows
}
"""Every crash point, by name."""

NEEDS: Final[dict[str, tuple[tuple[str, ...], dict[str, Any]]]] = {
    "replacing entries": (("isolate", "isolate_all", "isolate"), {"nodes": 3}),
    "leadership transfer": (("transfer", "transfer", "stop"), {"nodes": 3}),
    "stopping": (("stop",), {}),
    "snapshots": (("snapshot",), {"snapshot_log_bytes": 700}),
    "receiving snapshots": (
        ("long_outage", "long_outage"),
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
    faults.cluster.keep_event(INJECTED, action=effect, target=name, point=point)
    if process.is_open and effect == "pause":
        faults.pause(random, name)
    elif process.is_open and effect == "isolate":
        faults.cut(random, isolated([name, *set(faults.cluster.names) - {name}]))
    else:
        process.crashes_host = process.is_open and effect == "power"
        raise Killed(point)
