"""The messages of Figure 2, thesis §3.10 (TimeoutNow), §6.4 (ReadIndex) and §9.6 (PreVote).

Every message contains ``term``, the sender's current term, so the rule for all servers in Figure 2
(a larger term is adopted) applies to all of them. Each struct is encoded as an array whose first
element is its tag.
"""

from typing import TypeAlias

import msgspec

from .types import Entry, Index, ServerId, Term

ROOM_BYTES_MAX = 2**31 - 1
"""More room than any window of entries needs."""


class PreVote(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1):
    """Asks whether a server would vote for the sender. Changes no state (thesis §9.6)."""

    source: ServerId
    target: ServerId
    term: Term
    candidate_term: Term
    last_log_index: Index
    last_log_term: Term


class PreVoteResponse(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=2):
    """The response. ``candidate_term`` identifies the request, ``reason`` explains a refusal.

    ``hears_leader``: the vote was refused because the sender leads or hears a leader. That says
    nothing about the log, so the candidate may ask again.
    """

    source: ServerId
    target: ServerId
    term: Term
    candidate_term: Term
    vote_granted: bool
    reason: str = ""
    hears_leader: bool = False


class RequestVote(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=3):
    """A candidate requests a vote (§5.2, §5.4.1).

    ``leadership_transfer``: the leader has requested this election, so voters accept it although
    they hear a leader (thesis §4.2.3).
    """

    source: ServerId
    target: ServerId
    term: Term
    last_log_index: Index
    last_log_term: Term
    leadership_transfer: bool = False


class RequestVoteResponse(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=4):
    """The response. It is sent when the vote is durable (Figure 2)."""

    source: ServerId
    target: ServerId
    term: Term
    vote_granted: bool
    reason: str = ""


class AppendEntries(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=5):
    """A leader replicates entries, or sends a heartbeat (§5.2, §5.3).

    ``read_round`` is the newest round of leadership confirmation (thesis §6.4); 0: there was none.
    ``wants_lease``: whoever answers promises to honour a read lease (thesis §6.4.1).
    ``may_defer``: the entries are committed, and may be written later (``deferred_writes``).
    """

    source: ServerId
    target: ServerId
    term: Term
    prev_log_index: Index
    prev_log_term: Term
    entries: tuple[Entry, ...]
    leader_commit: Index
    read_round: int = 0
    wants_lease: bool = False
    may_defer: bool = False


class AppendEntriesResponse(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=6):
    """The response to AppendEntries (§5.3).

    On success, the sender's log is durable and equals the leader's up to ``match_index``.
    Otherwise ``conflict_term`` is the term of the follower's entry at ``prev_log_index``, and
    ``conflict_index`` the first index of that term; if its log is too short they are 0 and the
    index after its last entry. ``prev_log_index`` and ``read_round`` repeat those of the request,
    to identify late responses. ``needs_snapshot``: the sender has lost its state up to this index;
    0: it has not. ``fit_to_lead``: the sender's disk has space and is fast. ``room_bytes``: how
    many more bytes of commands the sender accepts at the moment. ``is_disk_short``: as a leader, it
    would refuse to store values, because its next snapshot does not fit. ``is_replaying``: it is
    far behind in applying its log.
    """

    source: ServerId
    target: ServerId
    term: Term
    success: bool
    prev_log_index: Index
    match_index: Index
    conflict_term: Term = 0
    conflict_index: Index = 0
    read_round: int = 0
    needs_snapshot: Index = 0
    fit_to_lead: bool = True
    room_bytes: int = ROOM_BYTES_MAX
    is_disk_short: bool = False
    is_replaying: bool = False


class InstallSnapshot(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=8):
    """The header of each chunk of a snapshot for a follower whose next entry is gone (Figure 13).

    The core processes only this header. The node stores the data of the chunk.
    """

    source: ServerId
    target: ServerId
    term: Term
    last_included_index: Index
    last_included_term: Term


class InstallSnapshotResponse(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=9):
    """The response when the snapshot is installed and durable, or at once if the term is old.

    The sender's log is durable and equals the leader's up to ``match_index``; 0: the snapshot was
    refused because its sender does not lead any more.
    """

    source: ServerId
    target: ServerId
    term: Term
    match_index: Index


class TimeoutNow(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=7):
    """The leader requests its successor to start an election at once (thesis §3.10)."""

    source: ServerId
    target: ServerId
    term: Term


class ReadIndex(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=10):
    """A follower requests a read index from its leader (thesis §6.4).

    ``number`` identifies the request. No process of the follower uses it again.
    """

    source: ServerId
    target: ServerId
    term: Term
    number: int


class ReadIndexResponse(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=11):
    """The response to this request and all older ones of the same follower.

    ``read_index`` is 0 if the request was refused because the sender does not lead any more.
    """

    source: ServerId
    target: ServerId
    term: Term
    number: int
    read_index: Index


Message: TypeAlias = (
    PreVote
    | PreVoteResponse
    | RequestVote
    | RequestVoteResponse
    | AppendEntries
    | AppendEntriesResponse
    | TimeoutNow
    | InstallSnapshot
    | InstallSnapshotResponse
    | ReadIndex
    | ReadIndexResponse
)
