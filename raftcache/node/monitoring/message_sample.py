"""Samples the Raft messages of a node for ``live_events``."""

from collections.abc import Callable, Sequence
from typing import Any

from raftcache.common.text.names import name_of
from raftcache.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    Message,
    PreVote,
    PreVoteResponse,
    RequestVote,
    RequestVoteResponse,
)

SAMPLE_MAX = 8
"""How many log replication messages of one tick are sampled in each direction."""

_REPLICATION = (AppendEntries, AppendEntriesResponse)


class MessageSample:
    """The messages that a node has sent and received since the last tick.

    Elections are complete. Of the log's replication there may be more than can be shown, so that a
    tick has at most :data:`SAMPLE_MAX`, and counts the rest as skipped.
    """

    def __init__(self, now_us: Callable[[], int]) -> None:
        self._now_us = now_us
        self._clear()

    def _clear(self) -> None:
        self._sent: list[list[Any]] = []
        self._received: list[list[Any]] = []
        self._skipped = 0

    def on_sent(self, messages: Sequence[Message]) -> None:
        """Sample messages that are about to leave."""
        for message in messages:
            self._add(self._sent, message.target, message)

    def on_received(self, message: Message) -> None:
        """Sample a message that has arrived."""
        self._add(self._received, message.source, message)

    def take(self) -> dict[str, Any]:
        """Return the fields of an event, empty if there was no message; begin a new sample."""
        if not self._sent and not self._received:
            return {}
        fields = {"sent": self._sent, "received": self._received, "skipped": self._skipped}
        self._clear()
        return fields

    def _add(self, found: list[list[Any]], peer: str, message: Message) -> None:
        if len(found) >= SAMPLE_MAX and isinstance(message, _REPLICATION):
            self._skipped += 1
            return
        kind = type(message).__name__
        found.append([self._now_us(), name_of(peer), kind, message.term, *_details(message)])


def _details(message: Message) -> tuple[int | bool, ...]:
    """Return what tells this message from others of its type and term."""
    match message:
        case AppendEntries():
            count = len(message.entries)
            return message.prev_log_index, count, message.leader_commit, message.read_round
        case AppendEntriesResponse():
            return message.success, message.match_index, message.read_round
        case PreVote() | RequestVote():
            return (message.last_log_index, message.last_log_term)
        case PreVoteResponse() | RequestVoteResponse():
            return (message.vote_granted,)
        case _:
            return ()
