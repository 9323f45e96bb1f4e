"""Random faults of links, and a simple model of what they do to each message on each link."""

import math
import random
from itertools import permutations
from typing import NamedTuple

import pytest

from orchestrator.hosting.lifecycle.link_control import plan_isolation, plan_link, plan_partition
from raftcache.protocol.fault_rules import CLIENTS, FaultRule

KINDS = ("PreVote", "TimeoutNow", "AppendEntries")
"""Faults name only the first two kinds."""
EVERYBODY = ["n1", "n2", "n3", "n4", "n5", CLIENTS]
"""The names that are or may become an end of a link."""


class Drawn(NamedTuple):
    """A fault as a user states it."""

    action: str
    first: str
    second: str = ""
    drop: float = 1.0
    delay_ms: float = 0.0
    types: tuple[str, ...] = ()
    one_way: bool = False
    is_step: bool = False
    id: str = ""
    """Empty: it is never undone."""

    def plan(self, candidates):
        if self.action == "partition":
            return plan_partition(candidates, [self.first, self.second])
        if self.action == "isolate":
            return plan_isolation(candidates, [self.first], inward=not self.one_way)
        effect = {"drop": self.drop, "delay_ms": self.delay_ms, "types": self.types}
        rule = FaultRule(peer="", direction="out", **effect)
        return plan_link(candidates, (self.first, self.second), rule, one_way=self.one_way)


def draw_fault(rng: random.Random, nodes: list[str]) -> Drawn:
    is_step = rng.random() < 0.4
    fault_id = f"fault {rng.random()}" if is_step or rng.random() < 0.6 else ""
    first, second, *others = rng.sample(nodes, len(nodes))
    common = {"is_step": is_step, "id": fault_id, "one_way": rng.random() < 0.3}
    action = rng.choice(["partition", "isolate", "link", "link", "link"])
    if action == "partition":
        return Drawn(action, first, ",".join([second, *others[: rng.randrange(3)]]), **common)
    if action == "isolate":
        return Drawn(action, first, **common)
    first, second = rng.choice([first, "all"]), rng.choice([second, second, "all", "clients"])
    types = () if second == "clients" else rng.choice([(), (), KINDS[:1], KINDS[1:2], KINDS[:2]])
    drop, delay_ms = rng.choice([(1.0, 0), (0.01, 0), (0.02, 1.0), (0, 2.0), (0, 3.0)])
    return Drawn(action, first, second, drop, delay_ms, types, **common)


class Model:
    """Keeps the faults of each direction of each link, also of nodes that don't exist yet."""

    def __init__(self, nodes):
        self.nodes = list(nodes)
        self._faults = {link: [] for link in permutations(EVERYBODY, 2)}
        self._in_order = []

    def inject(self, fault: Drawn):
        for link, faults in self._faults.items():
            is_mutual = fault.action == "partition" or not fault.one_way
            applies = _applies(fault, *link) or (is_mutual and _applies(fault, *link[::-1]))
            if not fault.id:
                faults[:] = [old for old in faults if not _replaces(fault, old, applies=applies)]
            if applies:
                faults.append(fault)
        self._in_order.append(fault)

    def undo(self, fault_id):
        for faults in self._faults.values():
            faults[:] = [fault for fault in faults if fault.id != fault_id]

    def heal(self, names):
        for link, faults in self._faults.items():
            if set(link) & set(names):
                faults.clear()

    def add(self, added):
        """In each partition, a new node is cut off like the node that reaches the most others."""
        for fault in [fault for fault in self._in_order if fault.action == "partition"]:
            cut = [link for link in self._present() if any(fault is f for f in self._faults[link])]
            unreached = [[b for a, b in cut if a == name] for name in self.nodes]
            for other in min(unreached, key=len):
                self._faults[added, other].append(fault)
                self._faults[other, added].append(fault)
        self.nodes.append(added)

    def _present(self):
        return [link for link in self._faults if set(link) <= {*self.nodes, CLIENTS}]

    def _forget_ended(self):
        """A fault has ended when no existing link has it, so later nodes do not get it."""
        left = {id(fault) for link in self._present() for fault in self._faults[link]}
        for faults in self._faults.values():
            faults[:] = [fault for fault in faults if id(fault) in left]
        self._in_order = [fault for fault in self._in_order if id(fault) in left]

    def effects(self):
        """Return the loss and the delay of each kind of message on each link."""
        self._forget_ended()
        order = {id(fault): position for position, fault in enumerate(self._in_order)}
        found = {}
        for link in self._present():
            listed = self._faults[link]
            in_force = [
                fault
                for fault in listed
                if not any(
                    _replaces(later, fault, applies=any(later is other for other in listed))
                    for later in self._in_order[order[id(fault)] + 1 :]
                )
            ]
            found |= {(*link, kind): _effect(in_force, kind) for kind in KINDS}
        return found

    def assert_matches(self, rules_by_node):
        """Check the rules of the nodes that have reported them, as a node applies them."""
        for (source, target, kind), expected in self.effects().items():
            at_sender = _first_match(rules_by_node.get(source), target, "out", kind)
            at_receiver = _first_match(rules_by_node.get(target), source, "in", kind)
            if source == CLIENTS:
                at_sender = at_receiver
            elif at_receiver is not None and at_receiver != (0, 0):
                assert at_receiver == expected == (1, 0), (source, target, kind)
            if at_sender is not None:
                assert at_sender == pytest.approx(expected), (source, target, kind)


def _applies(fault, source, target):
    def means(text, name):
        if name == CLIENTS:
            return text == "clients"
        return text in {"all", ""} or name in text.split(",")

    return means(fault.first, source) and means(fault.second, target)


def _is_cut(fault):
    return fault.drop == 1 and not fault.types


def _replaces(later, earlier, *, applies):
    if later.is_step or earlier.is_step:
        return False
    if later.action == "partition":
        return _is_cut(earlier)
    is_covered = _is_cut(earlier) or set(earlier.types or KINDS) <= set(later.types or KINDS)
    return applies and later.action == earlier.action and is_covered


def _effect(faults, kind):
    if any(map(_is_cut, faults)):
        return 1, 0
    matching = [fault for fault in faults if not fault.types or kind in fault.types]
    commands = [fault for fault in matching if not fault.is_step]
    applied = [*commands[-1:], *(fault for fault in matching if fault.is_step)]
    arriving = math.prod(1 - fault.drop for fault in applied)
    return 1 - arriving, sum(fault.delay_ms for fault in applied)


def _first_match(rules, peer, direction, kind):
    """Return the loss and the delay of a message; None if the rules are unknown."""
    if rules is None:
        return None
    for rule in rules:
        if (rule.peer, rule.direction) == (peer, direction) and kind in (rule.types or KINDS):
            return rule.drop, rule.delay_ms
    return 0, 0
