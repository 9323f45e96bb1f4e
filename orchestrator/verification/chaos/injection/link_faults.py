"""The faults of links during a run.

The nodes always get the sum of all faults. So the end of one fault does not end another one on the
same link, and a node that could not be reached gets the right rules later.
"""

import random
from collections.abc import Collection, Iterable, Sequence

from raftcache.common.names import in_order
from raftcache.monitoring.health.links import Pair

from ....admin.links import LinkState, describe_rule
from ....admin.selectors import Candidates
from ....hosting.folder.paths import Paths
from ....hosting.lifecycle import link_control as control
from ....hosting.lifecycle.link_control import LinkPlan
from ..parser import ends_of
from ..scenario import Step

_NAMED_MAX = 5


class Links:
    """The links of one cluster during a run."""

    def __init__(self, paths: Paths) -> None:
        self._paths = paths
        self._faults: dict[int, LinkState] = {}
        self._has_sent = False

    @property
    def links(self) -> LinkState:
        """The sum of all faults."""
        whole = LinkState()
        for _, held in sorted(self._faults.items()):
            cuts = whole.cuts | held.cuts
            whole = LinkState(cuts, whole.faults).with_faults(held.faults)
        return whole

    def apply(self, number: int, change: LinkPlan) -> float:
        """Inject the fault with this number; return its time."""
        if change.replaces_cuts:
            for other, held in self._faults.items():
                self._faults[other] = LinkState(frozenset(), held.faults)
        self._faults[number] = change.applied(LinkState())
        return self._send()

    def end(self, number: int) -> None:
        """End a fault. Harmless if it has ended, or was never injected."""
        if self._faults.pop(number, None):
            self._send()

    def heal(self, names: Iterable[str]) -> float:
        """Remove the faults of the links of these nodes; return the time."""
        healed = set(names)
        self._faults = {number: held.without(healed) for number, held in self._faults.items()}
        return self._send()

    def take_ended(self) -> list[int]:
        """Return the faults that were removed completely, each once."""
        ended = [number for number, held in self._faults.items() if not held]
        for number in ended:
            del self._faults[number]
        return ended

    def resend(self) -> None:
        """Send the rules again: some nodes may not have been reachable before."""
        if self._has_sent:
            self._send()

    def _send(self) -> float:
        self._has_sent = True
        return control.set_links(self._paths, self.links, "chaos")


def plan(step: Step, nodes: Candidates, rng: random.Random) -> tuple[LinkPlan, list[str], str]:
    """Return the change of the links by a step, the nodes that it affects, and a description.

    Raises:
        UsageError: no node matches the selector.
        NoQuorum: the selector needs a leader, and there is none.
    """
    if step.action == "partition":
        change = control.plan_partition(nodes, [step.selector], rng)
        about = {name for group in change.groups for name in group}
        words = " | ".join(", ".join(group) for group in change.groups)
    elif step.action == "isolate":
        inward, outward = step.direction != "out", step.direction != "in"
        change = control.plan_isolation(
            nodes, [step.selector], inward=inward, outward=outward, rng=rng
        )
        about = set(change.isolated)
        words = ", ".join(change.isolated)
        if not inward:
            words += ", whose messages are lost"
        elif not outward:
            words += f", which {'receives' if len(about) == 1 else 'receive'} nothing"
    else:
        assert step.rule is not None, "the grammar gives every link its rule"
        ends = ends_of(step.selector)
        change = control.plan_link(nodes, ends, step.rule, one_way=step.one_way, rng=rng)
        ways = sorted({*change.cuts, *(fault.pair for fault in change.faults)})
        about = {name for way in ways for name in way}
        words = f"{_name_links(ways)}: {describe_rule(step.rule)}"
    return change, [name for name in nodes.names if name in about], words


def _name_links(ways: Sequence[Pair]) -> str:
    """Name one or two links, and of more links the nodes at their ends."""
    pairs = [
        f"{a} <-> {b}" if (b, a) in ways else f"{a} -> {b}"
        for a, b in ways
        if a < b or (b, a) not in ways
    ]
    if len(pairs) <= 2:
        return ", ".join(pairs)
    peers = {a: {b for source, b in ways if source == a} for a, _ in ways}
    first = {a for a in peers if peers[a] == peers[ways[0][0]]}
    second = peers[ways[0][0]]
    forth = {(a, b) for a in first for b in second}
    for arrow, links in (("->", forth), ("<->", forth | {(b, a) for a, b in forth})):
        if links == set(ways):
            return f"{_name_end(first)} {arrow} {_name_end(second)}"
    return f"among {_name_end({name for way in ways for name in way})}"


def _name_end(names: Collection[str]) -> str:
    return ", ".join(in_order(names)) if len(names) <= _NAMED_MAX else f"{len(names)} nodes"
