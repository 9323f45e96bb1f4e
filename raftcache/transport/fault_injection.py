"""Fault injection into links: frames are lost, delayed, duplicated, reordered or slowed down.

Rules of this file:

- It reads no clock and uses only the given random generator, so that it works in virtual time.
- A new set of rules replaces the old one in one step.
- The number of delayed frames is limited.
- Without rules, the sockets check only :attr:`LinkFaults.active`.
- It never creates a frame that the node itself could not have sent.
"""

import heapq
import itertools
from collections import Counter
from collections.abc import Callable, Sequence
from random import Random
from typing import NamedTuple

import msgspec

from raftcache.common.text.names import name_of
from raftcache.errors import MalformedFrames
from raftcache.protocol.fault_rules import CLIENTS, FRAME_ITEMS, PROBE, FaultRule
from raftcache.protocol.join import JoinAnswer, decode_join_frame, is_join_frame
from raftcache.protocol.peer import PeerFrame, decode_peer_frame, encode_peer_frame
from raftcache.raft.types import ServerId

HELD_FRAMES_MAX = 20_000
HELD_BYTES_MAX = 64 * 1024 * 1024
"""Further frames are lost, as in a real network with a full queue."""
LATE_MS_MAX = 20.0
"""The maximum delay of a reordered or duplicated frame."""


class DelayedFrame(NamedTuple):
    """A frame that is not due yet."""

    peer: ServerId
    frame: bytes
    bulk: bool
    incoming: bool


class _Direction(NamedTuple):
    """One direction of one connection and its rule. Frames keep their order within it."""

    peer: ServerId
    incoming: bool
    bulk: bool
    rule: FaultRule


class LinkFaults:
    """The fault rules of one node and the frames that they delay.

    Args:
        random: The source of all random decisions.
        now_ms: Returns the time of a monotonic clock.
    """

    def __init__(self, random: Random, now_ms: Callable[[], float]) -> None:
        self.active = False
        """Whether there is a rule or a delayed frame."""
        self.rules: tuple[FaultRule, ...] = ()
        self.changed_ms = now_ms()
        """Since when the rules are in force."""
        self.counts: Counter[str] = Counter()
        """The number of frames that were ``lost``, ``delayed``, ``doubled`` or ``reordered``."""
        self._random = random
        self._now_ms = now_ms
        self._by_direction: dict[tuple[str, bool], tuple[FaultRule, ...]] = {}
        self._held: list[tuple[float, int, DelayedFrame]] = []
        self._held_bytes = 0
        self._due_of_clients: list[DelayedFrame] = []
        self._numbers = itertools.count()
        self._last_ms: dict[_Direction, float] = {}
        self._free_ms: dict[_Direction, float] = {}

    def replace(self, rules: Sequence[FaultRule]) -> None:
        """Replace all rules in one step.

        Delayed frames stay delayed, but are lost if their connection is now cut. If there are no
        rules any more, they are due at once.
        """
        self.rules = tuple(rules)
        self.changed_ms = self._now_ms()
        grouped: dict[tuple[str, bool], list[FaultRule]] = {}
        for rule in self.rules:
            grouped.setdefault((rule.peer, rule.direction == "in"), []).append(rule)
        self._by_direction = {direction: tuple(found) for direction, found in grouped.items()}
        self._last_ms.clear()
        self._free_ms.clear()
        self._held = [entry for entry in self._held if not self._is_cut(entry[2])]
        if not self.rules:
            self._held = [(0.0, number, held) for _, number, held in self._held]
        heapq.heapify(self._held)
        self._held_bytes = sum(len(held.frame) for _, _, held in self._held)
        self._update_active()

    def outgoing(self, peer: ServerId, frame: bytes, *, bulk: bool) -> list[bytes]:
        """Apply the rules to an outgoing frame; return the frames to send now."""
        return self._pass(peer, frame, incoming=False, bulk=bulk)

    def is_cut(self, peer: ServerId) -> bool:
        """Return whether the connection to this peer is cut in at least one direction."""
        name = name_of(peer)
        return any(
            rule.is_cut
            for incoming in (False, True)
            for rule in self._by_direction.get((name, incoming), ())
        )

    def incoming(self, frame: bytes) -> list[bytes]:
        """Apply the rules to an incoming frame; return the frames that the node receives now."""
        try:
            if is_join_frame(frame):
                join = decode_join_frame(frame)
                sender = join.source if isinstance(join, JoinAnswer) else join.node_id
                return self._pass(sender, frame, incoming=True, bulk=False)
            decoded = decode_peer_frame(frame)
        except MalformedFrames:
            return [frame]  # The node rejects it.
        return self._pass(decoded.source, frame, incoming=True, bulk=bool(decoded.chunks))

    def passes_at_once(self, message: list[bytes], *, incoming: bool) -> bool:
        """Apply the rules to a request or a reply, with its envelope."""
        if (CLIENTS, incoming) not in self._by_direction or PROBE in message[1:-1]:
            return True
        frame = msgspec.msgpack.encode(message)
        return bool(self._pass(CLIENTS, frame, incoming=incoming, bulk=False))

    def due_of_clients(self) -> list[tuple[bool, list[bytes]]]:
        """Return the requests (True) and replies (False) that :meth:`due` has found, in order."""
        found, self._due_of_clients = self._due_of_clients, []
        self._update_active()
        return [(held.incoming, msgspec.msgpack.decode(held.frame)) for held in found]

    def due(self) -> list[DelayedFrame]:
        """Return the delayed frames of peers that are due, in order."""
        found: list[DelayedFrame] = []
        now_ms = self._now_ms()
        while self._held and self._held[0][0] <= now_ms:
            _, _, held = heapq.heappop(self._held)
            self._held_bytes -= len(held.frame)
            (self._due_of_clients if held.peer == CLIENTS else found).append(held)
        if found:
            self._update_active()
        return found

    @property
    def next_due_ms(self) -> float:
        """When the next delayed frame is due; infinite if there is none."""
        return self._held[0][0] if self._held else float("inf")

    def _pass(self, peer: ServerId, frame: bytes, *, incoming: bool, bulk: bool) -> list[bytes]:
        rules = self._by_direction.get((name_of(peer), incoming), ())
        if not rules:
            return [frame]
        if any(rule.types for rule in rules):
            try:
                pieces = _pieces(frame, rules)
            except MalformedFrames:
                return [frame]
        else:
            pieces = [(rules[0], frame)]
        now: list[bytes] = []
        for rule, piece in pieces:
            if rule is None:
                now.append(piece)
            else:
                now += self._apply(_Direction(peer, incoming, bulk, rule), piece)
        return now

    def _apply(self, direction: _Direction, frame: bytes) -> list[bytes]:
        """Apply a rule to a frame; return the frame if it arrives at once."""
        rule = direction.rule
        random = self._random
        if rule.drop and random.random() < rule.drop:
            self.counts["lost"] += 1
            return []
        now_ms = self._now_ms()
        due_ms = now_ms
        if rule.bandwidth is not None:
            due_ms = max(now_ms, self._free_ms.get(direction, now_ms))
            due_ms += len(frame) * 1_000 / rule.bandwidth
            self._free_ms[direction] = due_ms
        due_ms += rule.delay_ms
        if rule.jitter_ms:
            due_ms = max(now_ms, due_ms + random.uniform(-rule.jitter_ms, rule.jitter_ms))
        doubled = rule.duplicate and random.random() < rule.duplicate
        if rule.reorder and random.random() < rule.reorder:
            self.counts["reordered"] += 1
            due_ms += random.uniform(1.0, LATE_MS_MAX)
        else:
            due_ms = max(due_ms, self._last_ms.get(direction, due_ms))
            self._last_ms[direction] = due_ms
        if doubled:
            self.counts["doubled"] += 1
            self._delay(due_ms + random.uniform(0.0, LATE_MS_MAX), direction, frame)
        if due_ms <= now_ms:
            return [frame]
        self.counts["delayed"] += 1
        self._delay(due_ms, direction, frame)
        return []

    def _delay(self, due_ms: float, direction: _Direction, frame: bytes) -> None:
        too_many = len(self._held) >= HELD_FRAMES_MAX
        if too_many or self._held_bytes + len(frame) > HELD_BYTES_MAX:
            self.counts["lost"] += 1
            return
        held = DelayedFrame(direction.peer, frame, direction.bulk, direction.incoming)
        heapq.heappush(self._held, (due_ms, next(self._numbers), held))
        self._held_bytes += len(frame)

    def _is_cut(self, held: DelayedFrame) -> bool:
        rules = self._by_direction.get((name_of(held.peer), held.incoming), ())
        if any(rule.is_cut for rule in rules):
            self.counts["lost"] += 1
            return True
        return False

    def _update_active(self) -> None:
        self.active = bool(self.rules or self._held or self._due_of_clients)


def _pieces(frame: bytes, rules: tuple[FaultRule, ...]) -> list[tuple[FaultRule | None, bytes]]:
    """Split a frame by the rules that apply to its messages. A join frame is a single message."""
    if is_join_frame(frame):
        return [(_rule_for(type(decode_join_frame(frame)).__name__, rules), frame)]
    return _split(decode_peer_frame(frame), rules)


def _rule_for(kind: str, rules: tuple[FaultRule, ...]) -> FaultRule | None:
    return next((rule for rule in rules if not rule.types or kind in rule.types), None)


def _split(frame: PeerFrame, rules: tuple[FaultRule, ...]) -> list[tuple[FaultRule | None, bytes]]:
    """Split a peer frame into one frame for each rule that applies to a part of it.

    They are in the order of the rules. The part without a rule is last.
    """
    parts: dict[FaultRule | None, PeerFrame] = {}

    def part(kind: str) -> PeerFrame:
        rule = _rule_for(kind, rules)
        if rule not in parts:
            # Each part has the same header.
            nothing: dict[str, list[object]] = {name: [] for name in ("messages", *FRAME_ITEMS)}
            parts[rule] = msgspec.structs.replace(frame, **nothing)
        return parts[rule]

    for message in frame.messages:
        part(type(message).__name__).messages.append(message)
    for name, kind in FRAME_ITEMS.items():
        items = getattr(frame, name)
        if items:
            getattr(part(kind), name).extend(items)
    order = [*rules, None]
    return [(rule, encode_peer_frame(parts[rule])) for rule in order if rule in parts]
