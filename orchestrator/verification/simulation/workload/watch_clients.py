"""Clients that watch keys. The events that they receive are compared with the log.

They change nodes during crashes, pauses and partitions. Each must receive every matching change
once, in order and unmodified, or the error that it is no longer kept.
"""

from functools import partial
from typing import Any, NamedTuple

from raftcache.raft.types import Entry, EntryKind
from raftcache.store.machine import StateMachine

from ..invariants.model_collections import ModelCollection
from ..invariants.model_store import Event, Value
from ..world.calls import SimulatedCall
from .clients import SimulatedClient, Workload

THINK_US = (0, 30_000)
WAITS_MS = (0, 30, 300, 1_000)
STAY = 0.7
"""The probability that the next request goes to the same node."""
WATCHED = (
    {"prefix": b""},
    {"prefix": b"mixed-"},
    {"prefix": b"fleeting-"},
    {"key": b"register-0"},
    {"key": b"counter-1"},
    {"prefix": b"loose-"},
    {"prefix": b"register-1"},
)


class _Answer(NamedTuple):
    """The events in one answer."""

    node: str
    from_rev: int | None
    """The requested revision; None: from the next one on."""
    next_rev: int
    events: list[Event]
    floor_rev: int
    """The newest revision that any node had applied when the request arrived."""


def start_watch_clients(workload: Workload) -> "list[WatchClient]":
    """Start as many clients as the profile has, each with its own random stream."""
    cluster = workload.cluster
    machine = StateMachine()
    if cluster.profile.watchers:
        cluster.checks.on_committed = partial(_apply, machine)
    return [WatchClient(workload, number, machine) for number in range(cluster.profile.watchers)]


def _apply(machine: StateMachine, entry: Entry) -> None:
    if entry.kind is EntryKind.COMMANDS:
        machine.apply(entry.index, entry.data)
    else:
        # A new leader restarts the TTL of sessions, here as on the nodes.
        machine.apply_empty(entry.index, begins_term=entry.kind is EntryKind.NOOP)


def _value_of(event: dict[str, Any]) -> Any:
    return (event["type"], event["length"]) if event.get("type") else event["value"]


def _as_in_events(value: Value | None) -> Any:
    """An event has only the type and the length of a collection."""
    return (value.type, len(value.elements)) if isinstance(value, ModelCollection) else value


class WatchClient(SimulatedClient):
    """A client that watches a key or a prefix. It starts at once."""

    def __init__(self, workload: Workload, number: int, machine: StateMachine) -> None:
        super().__init__(workload, f"{workload.cluster.seed}/watcher/{number}", THINK_US)
        random = self.random
        self._machine = machine
        """Applies each committed entry at once, without interruption."""
        self._node = random.choice(self.cluster.names)
        self._fields: dict[str, Any] = dict(random.choice(WATCHED))
        if random.random() < 0.5:
            self._fields["prev"] = True
        self._next_rev: int | None = random.choice((None, 1, 1, 5, 60))
        self._early: list[_Answer] = []
        """Answers with revisions that are not yet known to be committed."""
        self._oldest = 0
        """The last revision that an error named as the oldest one."""
        self.think()

    def finish(self, node: str) -> None:
        """Request the missing events from one node, and compare all of them with the log.

        Assumes that there are no faults, and that all committed entries are applied.

        Raises:
            AssertionError: an event was missing, repeated, or wrong.
        """
        self.turn += 1
        last_rev = self._machine.store_rev
        while self._next_rev is None or self._next_rev <= last_rev:
            floor_rev = self.cluster.checks.newest_rev
            self._take(self.cluster.ask(node, "watch", **self._watch(0)), floor_rev)
        for answer in self._early:
            self._compare(answer)
        flush_rev = max(self.cluster.checks.model.flush_revs, default=0)
        oldest = max(self._machine.feed.oldest, flush_rev + 1)
        assert self._oldest <= oldest, f"the oldest revision is {oldest}, not {self._oldest}"

    def _watch(self, wait_ms: int) -> dict[str, Any]:
        fields = {**self._fields, "wait_ms": wait_ms}
        return fields if self._next_rev is None else {**fields, "from_rev": self._next_rev}

    def request(self) -> None:
        """Request the next events."""
        counts = self.cluster.record.counts
        if self.random.random() >= STAY:
            self._change_node()
        wait_ms = self.random.choice(WAITS_MS)

        def count(call: SimulatedCall) -> None:
            counts[f"watch {call.outcome}"] += 1

        self.send(
            self._node,
            "watch",
            self._watch(wait_ms),
            count,
            on_in_time=lambda call: self._take(call.reply, call.floor_rev),
            on_timeout=self._change_node,
            timeout_ms=wait_ms or 5_000,
        )

    def _change_node(self) -> None:
        self._node = self.random.choice(self.cluster.names)

    def _take(self, reply: dict[str, Any], floor_rev: int) -> None:
        """Compare an answer with the log, and continue after it."""
        if not reply["ok"]:
            if reply["error"] == "compacted":
                self._take_compacted(reply["oldest"], floor_rev)
            self._next_rev = reply.get("next_rev", self._next_rev)
            return
        events = [
            (event["kind"], event["rev"], event["key"], _value_of(event), event.get("prev"))
            for event in reply["events"]
        ]
        revs = [event["rev"] for event in reply["events"]]
        assert [event["is_last"] for event in reply["events"]] == [
            revs[number : number + 1] != [rev] for number, rev in enumerate(revs, 1)
        ], f"the last event of each revision is marked: {reply['events']}"
        answer = _Answer(reply["node"], self._next_rev, reply["next_rev"], events, floor_rev)
        self._next_rev = answer.next_rev
        if answer.next_rev <= self._machine.store_rev + 1:
            self._compare(answer)
        else:
            # The node may have died right after it, before any other node knew of the commit.
            self._early.append(answer)

    def _compare(self, answer: _Answer) -> None:
        from_rev = answer.from_rev
        next_rev = answer.next_rev
        events = answer.events
        expected = self._expected(answer.floor_rev + 1 if from_rev is None else from_rev, next_rev)
        if from_rev is None:
            # The watch began between request and answer, so some of the last events may be
            # included.
            expected = expected[len(expected) - len(events) :]
        watch = f"{answer.node}, {self._fields} from revision {from_rev} to {next_rev}"
        assert events == expected, f"a watch differs from the log: {watch}: {events}, {expected}"
        known = self._machine.store_rev + 1
        is_next = (from_rev or 0) <= next_rev <= max(known, from_rev or 0)
        assert is_next, f"a watch goes on with {next_rev}, and the next revision is {known}"

    def _take_compacted(self, oldest: int, floor_rev: int) -> None:
        # A watch without a revision can fall behind the history too, while it waits.
        from_rev = floor_rev + 1 if self._next_rev is None else self._next_rev
        assert from_rev < oldest, f"revision {from_rev} is kept, the oldest is {oldest}"
        # As in `_take`, the node may know of an entry that no other node knows, and which has no
        # revision: a compaction.
        self._oldest = max(self._oldest, oldest)
        self._next_rev = oldest

    def _expected(self, from_rev: int, next_rev: int) -> list[Event]:
        """Return the log's events from one revision to another."""
        found: list[Event] = []
        for kind, rev, key, value, before in reversed(self.cluster.checks.model.events):
            if rev < from_rev:
                break
            prefix = self._fields.get("prefix")
            is_watched = (
                key == self._fields.get("key") if prefix is None else key.startswith(prefix)
            )
            if rev < next_rev and is_watched:
                has_prev = "prev" in self._fields and isinstance(before, bytes)
                found.append((kind, rev, key, _as_in_events(value), before if has_prev else None))
        return found[::-1]
