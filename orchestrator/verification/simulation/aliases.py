"""The names that releases gave to profiles, faults, crash points and kinds of requests.

Options accept them, and ``--json`` prints them, so that programs keep working.
"""

from collections.abc import Callable
from typing import Final

import msgspec

from .profile import Profile

_LISTS: Final = ("faults", "points", "mix", "deeds")
"""The fields of a profile that list such names."""
ALIASES: Final = {
    "profile": {
        "frequent_faults": "wild",
        "snapshots": "busy",
        "small_limits": "narrow",
        "full_cache": "full",
        "reconfiguration": "moves",
        "leader": "office",
        "operator": "cluster",
        "no_faults": "calm",
    },
    "faults": {
        "crash_at_point": "doom",
        "restart_at_once": "blink",
        "long_outage": "away",
        "false_disconnect": "false_alarm",
        "drop_outgoing": "mute",
        "drop_incoming": "deafen",
        "isolate_all": "scatter",
        "cut_random_links": "any_cuts",
        "unreliable_network": "storm",
        "drop_message_type": "lose_type",
        "delay_message_type": "delay_type",
        "other_cluster": "stranger",
        "depose_leader": "overthrow",
        "corrupt_snapshot": "rot_snapshot",
        "corrupt_all_snapshots": "rot_snapshots",
        "corrupt_log": "rot_log",
        "swap_directories": "misplace",
        "restore_old_directory": "revive",
    },
    "mix": {
        "ttl": "fleeting",
        "range_at_rev": "past",
        "incr_overflow": "huge",
        "local_get": "local",
    },
    "deeds": {
        "ttl": "passing",
        "incr_ttl": "ebb",
        "untracked": "loose",
    },
    "points": {
        "vote.before_write": "before a vote for another is written",
        "vote.before_sync": "between a vote's write and its sync",
        "vote.after_sync": "between a vote's sync and its answer",
        "vote.before_send": "before the answer with a vote leaves",
        "vote.after_send": "after the answer with a vote has left",
        "own_vote.before_sync": "before a candidate's own vote is synced",
        "own_vote.after_sync": "between a candidate's own vote and its requests",
        "request_vote.after_send": "between two of a candidate's requests",
        "term.before_sync": "before a new term without a vote is synced",
        "pre_vote.after_send": "after a pre-vote was granted",
        "vote.after_receive": "a vote has arrived and is not yet counted",
        "election.after_win": "an election is won and nobody knows",
        "noop.before_write": "before a leader's first entry is written",
        "noop.after_sync": "between a leader's first entry and its commit",
        "follower_entries.before_write": "before a follower writes entries",
        "follower_entries.before_sync": "between a follower's write and its sync",
        "follower_entries.after_sync": "between a follower's sync and its acknowledgement",
        "append_ack.before_send": "before an acknowledgement leaves",
        "append_ack.after_send": "after an acknowledgement has left",
        "leader_entries.before_write": "before a leader writes its own entries",
        "leader_entries.before_sync": "between a leader's write and its sync",
        "leader_entries.after_sync": "after a leader's sync",
        "leader_entries.after_send": "between a leader's entries to one follower and the next",
        "group_commit.before_sync": "before a group of batches is synced",
        "commit_index.after_receive": "a commit is known and not applied",
        "overwrite.before_write": "before an entry is overwritten",
        "overwrite.before_sync": "between overwriting an entry and the sync",
        "overwrite.after_sync": "after an entry was overwritten",
        "append_rejection.after_send": "after a rejection has left",
        "leader_reply.before_send": "between a leader's decision and its replies",
        "follower_reply.before_send": "between a follower's decision and its replies",
        "reply.after_send": "between two replies",
        "read_heartbeat.after_send": "a leader has asked a majority about a read",
        "forwarded_request.after_send": "a request is handed on",
        "forwarded_reply.before_send": "before a handed-on request's answer leaves",
        "forwarded_reply.after_receive": "a handed-on request's answer has arrived",
        "timeout_now.before_send": "before the order to campaign leaves",
        "timeout_now.after_send": "after the order to campaign has left",
        "timeout_now.after_receive": "the order to campaign has arrived",
        "shutdown.in_progress": "while a node stops",
        "segment.before_create": "before the next segment is made",
        "segment.before_rename": "before a segment is renamed",
        "segment.after_rename": "between a segment's rename and its directory's sync",
        "segment.before_seal": "between a segment's publication and the old one's seal",
        "segment.before_remove": "before a segment is freed",
        "segment.after_remove": "between a segment's removal and its directory's sync",
        "recovery.before_write": "while the log is read back",
        "recovery.before_sync": "between reading the log back and its sync",
        "recovery.before_directory_sync": "while the directory is put right at a start",
        "snapshot.before_create": "before a snapshot's file is made",
        "snapshot.before_write": "in the middle of a snapshot's file",
        "snapshot.before_sync": "before a snapshot is synced",
        "snapshot.before_rename": "before a snapshot is renamed",
        "snapshot.after_rename": "between a snapshot's rename and its directory's sync",
        "snapshot.after_directory_sync": "between a snapshot and the news of it",
        "snapshot.before_remove": "before an old snapshot is removed",
        "chunk.before_send": "a chunk of a snapshot has left",
        "chunk.after_receive": "a chunk of a snapshot has arrived",
        "chunk_ack.after_send": "a chunk's acknowledgement has left",
        "received_snapshot.before_sync": "before a received snapshot is synced",
        "received_snapshot.before_rename": "before a received snapshot is renamed",
        "received_snapshot.after_rename": (
            "between a received snapshot's rename and its directory's sync"
        ),
        "restore.in_progress": "while a snapshot is put in force",
        "log_reset.before_write": "before the log restarts behind a snapshot",
        "log_reset.before_sync": "between the log's restart and its sync",
        "log_reset.after_sync": "between the log's restart and the acknowledgement",
        "install_ack.before_send": "before a snapshot is acknowledged",
        "leader_tick.after_receive": "after a leader's tick",
        "disk_completion.after_receive": "the disk was heard and nothing done about it",
        "request.after_receive": "a request was taken in",
    },
}
"""The alias of each name that has one, by the option or field in which it is used."""


def alias_of(field: str, name: str) -> str:
    """Return the alias of a name; the name itself if it has none."""
    return ALIASES[field].get(name, name)


def name_of(field: str, given: str) -> str:
    """Return the name for which ``given`` is an alias; ``given`` itself if it is none."""
    return next((name for name, alias in ALIASES[field].items() if alias == given), given)


def renamed(profile: Profile, rename: Callable[[str, str], str]) -> Profile:
    """Return a profile with :func:`alias_of` or :func:`name_of` applied to all its names."""
    lists = {
        field: tuple(rename(field, name) for name in getattr(profile, field)) for field in _LISTS
    }
    return msgspec.structs.replace(profile, **lists)
