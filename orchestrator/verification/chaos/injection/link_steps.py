"""Plans the fault of a step on links, and describes it."""

import random
from collections.abc import Collection, Sequence

from raftcache.common.text.names import in_order, join_names
from raftcache.monitoring.health.links import Pair, reachable_peers

from ....admin.faults import LinkFault
from ....admin.links import describe_rule
from ....admin.selectors import Candidates
from ....hosting.lifecycle import link_control as control
from ..parser import ends_of
from ..scenario import Step

_NAMED_MAX = 5


def plan(step: Step, nodes: Candidates, rng: random.Random) -> tuple[LinkFault, list[str], str]:
    """Return the fault of a step, the nodes that it affects, and a description.

    Raises:
        UsageError: no node matches the selector.
        NoQuorum: the selector needs a leader, and there is none.
    """
    if step.action == "partition":
        change = control.plan_partition(nodes, [step.selector], rng)
        about = {name for group in change.groups for name in group}
        words = " | ".join(", ".join(group) for group in change.groups)
        if bridges := [name for name in nodes.names if name not in about]:
            words += f" with {join_names(bridges)} as a bridge"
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
        ways = sorted(change.fault.present_pairs)
        about = {name for way in ways for name in way}
        words = f"{name_links(ways)}: {describe_rule(step.rule)}"
    return change.fault, [name for name in nodes.names if name in about], words


def cuts_off_leader(fault: LinkFault, nodes: Candidates) -> bool:
    """Return whether a fault leaves the leader without a majority of the voters."""
    if not fault.rule.is_cut:
        return False
    voters = [name for name in nodes.names if name not in nodes.learners]
    reachable = reachable_peers(fault.pairs, [name for name in voters if name in nodes.up])
    return nodes.leader in reachable and 2 * len(reachable[nodes.leader]) <= len(voters)


def name_links(ways: Sequence[Pair]) -> str:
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
