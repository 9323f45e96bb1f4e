"""Describes the faults of links in short sentences."""

from collections.abc import Sequence
from itertools import combinations

import msgspec

from raftcache.protocol.fault_rules import CLIENTS, FaultRule

from .state import LinkState, Pair, cuts_between


def describe_cuts(links: LinkState, nodes: Sequence[str]) -> list[str]:
    """Describe the cut links as a partition if possible, else by node, else one by one."""
    cuts = links.cuts
    if of_clients := {pair for pair in cuts if CLIENTS in pair}:
        rest = describe_cuts(LinkState(cuts - of_clients), nodes)
        return [*rest, *_by_link(of_clients, [CLIENTS, *nodes])]
    if not cuts:
        return []
    if all((target, source) in cuts for source, target in cuts):
        touched = [name for name in nodes if any(name in pair for pair in cuts)]
        groups = _connected_groups(cuts, touched)
        if cuts_between(groups) == cuts:
            return [describe_groups(groups, nodes)]
    left = set(cuts)
    return [*_by_node(left, nodes), *_by_link(left, nodes)]


def describe_groups(groups: Sequence[Sequence[str]], nodes: Sequence[str]) -> str:
    """Describe a partition, and the nodes that are in none of its groups."""
    sides = " | ".join(", ".join(group) for group in groups)
    free = [name for name in nodes if not any(name in group for group in groups)]
    if not free:
        return f"cut: {sides}"
    verb = "is" if len(free) == 1 else "are"
    return f"cut: {sides}  ({', '.join(free)} {verb} in touch with all)"


def _by_node(left: set[Pair], nodes: Sequence[str]) -> list[str]:
    """Describe nodes with all links cut, in one or both directions; remove these from ``left``."""
    lines = []
    for name in nodes:
        spoken = {(name, other) for other in nodes if other != name}
        heard = {(other, name) for other in nodes if other != name}
        if spoken | heard <= left:
            lines.append(f"cut: {name} from all others")
            left -= spoken | heard
        elif spoken <= left:
            lines.append(f"cut: nobody hears {name}")
            left -= spoken
        elif heard <= left:
            lines.append(f"cut: {name} hears nobody")
            left -= heard
    return lines


def _by_link(left: set[Pair], nodes: Sequence[str]) -> list[str]:
    lines = []
    for a, b in combinations(nodes, 2):
        if (a, b) in left and (b, a) in left:
            lines.append(f"cut: {a} | {b}")
        elif (a, b) in left:
            lines.append(f"cut: {b} does not hear {a}")
        elif (b, a) in left:
            lines.append(f"cut: {a} does not hear {b}")
    return lines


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
    parts = [f"{word} {', '.join(sorted(peers))}" for word, peers in words if peers]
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
    parts = []
    if rule.drop:
        parts.append(f"{rule.drop * 100:.4g} % lost" if rule.drop < 1 else "all lost")
    if rule.delay_ms or rule.jitter_ms:
        jitter = f" +- {rule.jitter_ms:g} ms" if rule.jitter_ms else ""
        parts.append(f"{rule.delay_ms:g} ms late{jitter}")
    if rule.duplicate:
        parts.append(f"{rule.duplicate * 100:.4g} % doubled")
    if rule.reorder:
        parts.append(f"{rule.reorder * 100:.4g} % out of order")
    if rule.bandwidth is not None:
        parts.append(f"{rule.bandwidth:,} bytes/s")
    about = f" (of {', '.join(rule.types)})" if rule.types else ""
    return ", ".join(parts) + about


def _connected_groups(cuts: frozenset[Pair], touched: Sequence[str]) -> list[list[str]]:
    """Group nodes that can exchange messages; the result is only valid for a partition."""
    groups: list[list[str]] = []
    for name in touched:
        for group in groups:
            if all((name, other) not in cuts for other in group):
                group.append(name)
                break
        else:
            groups.append([name])
    return groups
