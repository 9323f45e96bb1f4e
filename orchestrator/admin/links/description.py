"""Describes the faults of links in short sentences."""

from collections.abc import Sequence

import msgspec

from raftcache.health.links import Pair
from raftcache.health.links import describe_rule as describe_fields
from raftcache.narration.names import in_order
from raftcache.protocol.fault_rules import FaultRule

from .state import LinkState


def describe_order(name: str, rules: Sequence[FaultRule]) -> str:
    """Describe the rules that a node has received."""
    if not rules:
        return f"{name} is told: no more faults on its links"
    silent = {rule.peer for rule in rules if rule.is_cut and rule.direction == "out"}
    deaf = {rule.peer for rule in rules if rule.is_cut and rule.direction == "in"}
    disturbed = {rule.peer for rule in rules if not rule.is_cut}
    words = (
        ("cut off from", silent & deaf),
        ("silent to", silent - deaf),
        ("deaf to", deaf - silent),
        ("on bad links with", disturbed),
    )
    parts = [f"{word} {', '.join(in_order(peers))}" for word, peers in words if peers]
    return f"{name} is told: be {', '.join(parts)}"


def describe_faults(links: LinkState) -> list[str]:
    """Describe other faults, a line for each link, or for each direction if they differ."""
    lines = []
    seen: set[tuple[Pair, FaultRule]] = set()
    plain = {(one.pair, msgspec.structs.replace(one.rule, peer="")) for one in links.faults}
    for one in links.faults:
        source, target = one.pair
        rule = msgspec.structs.replace(one.rule, peer="")
        if (one.pair, rule) in seen:
            continue
        seen.add((one.pair, rule))
        arrow = "->"
        if ((target, source), rule) in plain:
            seen.add(((target, source), rule))
            arrow = "<->"
        lines.append(f"{source} {arrow} {target}: {describe_rule(rule)}")
    return lines


def describe_rule(rule: FaultRule) -> str:
    """Describe the effect of a rule."""
    return describe_fields(msgspec.structs.asdict(rule))
