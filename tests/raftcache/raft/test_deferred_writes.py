"""A follower outside the fast quorum applies entries at once, and writes them later."""

import pytest
from msgspec.structs import replace

from raftcache.raft.core import Raft
from raftcache.raft.deferred_writes import DEFERRED_BYTES_MAX
from raftcache.raft.messages import AppendEntries, AppendEntriesResponse
from raftcache.raft.types import RaftOptions

from .builders import append, core, of, success, tick, turn, vote_request
from .members import seated

OPTIONS = RaftOptions(
    heartbeat_ticks=10, election_ticks_min=30, election_ticks_max=30, inflight_messages_max=4
)


def replicate(raft: Raft, data: bytes = b"x") -> dict[str, bool]:
    """Commit an entry with n2, and tick; return whether each server may defer it."""
    index = raft.propose(data)
    messages = turn(raft) + turn(raft, success("n2", term=1, match_index=index)) + tick(raft, 1)
    return {message.target: message.may_defer for message in of(messages, AppendEntries)}


def test_only_voters_outside_the_fast_quorum_may_defer() -> None:
    raft = seated("n1 n2 n3", learners="n9", options=OPTIONS)

    assert replicate(raft) == {"n2": False, "n3": True, "n9": False}


@pytest.mark.parametrize(("room_bytes", "limit"), [(2**30, DEFERRED_BYTES_MAX), (100, 50)])
def test_the_leader_wants_a_response_at_a_limit_of_bytes(room_bytes, limit) -> None:
    raft = seated("n1 n2 n3", options=OPTIONS)
    raft.state.progress["n3"].room_bytes = room_bytes

    assert [replicate(raft, bytes(size))["n3"] for size in (limit - 1, 1)] == [True, False]


def test_the_leader_wants_a_response_before_the_window_is_full() -> None:
    raft = seated("n1 n2 n3", options=OPTIONS)

    assert [replicate(raft)["n3"] for _ in range(3)] == [True, True, False]


ENDS = {
    "heartbeat": lambda raft: raft.step(append(term=1, prev=(3, 1))),
    "uncommitted entry": lambda raft: raft.step(append(term=1, prev=(3, 1), terms=(1,))),
    "vote": lambda raft: raft.step(vote_request("n3", term=2, last=(3, 1), transfer=True)),
    "new term": lambda raft: raft.step(success("n3", term=2, match_index=0)),
    "ended leader": lambda raft: raft.peer_disconnected("n2"),
    "silence": lambda raft: [raft.tick() for _ in range(raft.state.options.heartbeat_ticks + 1)],
}


@pytest.mark.parametrize("end", ENDS)
def test_deferred_entries_are_written_together_and_only_then_acknowledged(end) -> None:
    """Figure 2: a server stores entries before it responds."""
    raft = core("n1", 1)
    for index in (2, 3):
        message = append(term=1, prev=(index - 1, 1), terms=(1,))
        raft.step(replace(message, leader_commit=index, may_defer=True))
        ready = raft.ready()
        assert ready.committed[-1].index == index
        assert (ready.mark, ready.messages, ready.after_persist) == (None, [], [])

    ENDS[end](raft)
    ready = raft.ready()

    assert [entry.index for entry in ready.entries][:2] == [2, 3]
    assert ready.after_persist[0].match_index == 3
    assert all(early.match_index == 1 for early in of(ready.messages, AppendEntriesResponse))
