"""The injected and the real faults of links: who reaches whom, and how that is put in words."""

from collections.abc import Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from itertools import combinations, permutations
from typing import Any, TypeAlias

from raftcache.common.text.names import CLIENTS, name_of

from .model import Link
from .observations import Observation

Pair: TypeAlias = tuple[str, str]
"""Sender and receiver."""


def links_of(nodes: Sequence[Observation]) -> tuple[Link, ...]:
    """Return the links between these nodes for which a node that answers has a rule."""
    rules: dict[Pair, list[Mapping[str, Any]]] = {}
    for node in nodes:
        for rule in node.reported.faults:
            ends = (node.id, rule["peer"])
            rules.setdefault(ends if rule["direction"] == "out" else ends[::-1], []).append(rule)
    pairs = permutations([node.id for node in nodes], 2) if rules else ()
    return tuple(_link(pair, rules[pair]) for pair in pairs if pair in rules)


def _link(pair: Pair, rules: Sequence[Mapping[str, Any]]) -> Link:
    if any(rule.get("drop") == 1 and not rule.get("types") for rule in rules):
        return Link(*pair, is_cut=True, text="cut")
    return Link(*pair, is_cut=False, text="; ".join(dict.fromkeys(map(describe_rule, rules))))


def client_faults_of(node: Observation) -> str:
    """Describe the faults between a node and its clients."""
    rules = [rule for rule in node.reported.faults if rule["peer"] == CLIENTS]
    directions: dict[str, set[str]] = {}
    for rule in rules:
        directions.setdefault(describe_rule(rule), set()).add(rule["direction"])
    only = {"in": " (of requests)", "out": " (of replies)"}
    return "; ".join(text + only.get("".join(ways), "") for text, ways in directions.items())


def cuts_of(links: Iterable[Link]) -> frozenset[Pair]:
    """Return the pairs that are cut."""
    return frozenset((link.source, link.target) for link in links if link.is_cut)


def real_cuts(nodes: Sequence[Observation], injected: Iterable[Link]) -> frozenset[Pair]:
    """Return the pairs whose receiver does not hear their sender, without an injected cause.

    The sender must report on the receiver too, which shows that it has been sending.
    """
    hears = {f"{node.id}#{node.reported.incarnation}": node.reported.hears for node in nodes}
    silent = {
        (name_of(source), name_of(target))
        for target, sources in hears.items()
        for source, is_heard in sources.items()
        if not is_heard and target in hears.get(source, ())
    }
    return frozenset(silent - {(link.source, link.target) for link in injected})


def is_cut(cuts: AbstractSet[Pair], node: str, other: str) -> bool:
    """Return whether two nodes can't exchange messages, which takes both directions."""
    return (node, other) in cuts or (other, node) in cuts


def reachable_peers(cuts: AbstractSet[Pair], alive: Sequence[str]) -> dict[str, list[str]]:
    """Return for each node the nodes with which it can exchange messages, itself included."""
    return {name: [other for other in alive if not is_cut(cuts, name, other)] for name in alive}


def groups_of(
    cuts: AbstractSet[Pair], names: Sequence[str], answering: Sequence[str]
) -> list[list[str]]:
    """Divide the nodes into groups between which no messages can be exchanged.

    A node that does not answer connects no groups: its rules are unknown.
    """
    groups: list[set[str]] = []
    for name in sorted(names, key=lambda name: name not in answering):
        near = [group for group in groups if not all(is_cut(cuts, name, other) for other in group)]
        if name not in answering:
            whole = [
                group for group in near if not any(is_cut(cuts, name, other) for other in group)
            ]
            near = (whole or near)[:1]
        groups = [*(group for group in groups if group not in near), {name}.union(*near)]
    ordered = [[name for name in names if name in group] for group in groups]
    return sorted(ordered, key=lambda group: names.index(group[0]))


def cuts_between(groups: Sequence[Sequence[str]]) -> frozenset[Pair]:
    """Return the pairs between nodes that have no group in common."""
    named = sorted({name for group in groups for name in group})
    together = {pair for group in groups for pair in permutations(group, 2)}
    return frozenset(pair for pair in permutations(named, 2) if pair not in together)


def describe_cuts(cuts: AbstractSet[Pair], nodes: Sequence[str]) -> list[str]:
    """Describe the cut links as a partition if possible, else by node, else one by one."""
    if of_clients := {pair for pair in cuts if CLIENTS in pair}:
        return [*describe_cuts(cuts - of_clients, nodes), *_by_link(of_clients, [CLIENTS, *nodes])]
    if not cuts:
        return []
    if groups := partition_of(cuts, nodes):
        return [describe_groups(groups, nodes)]
    left = set(cuts)
    return [*_by_node(left, nodes), *_by_link(left, nodes)]


def partition_of(cuts: AbstractSet[Pair], nodes: Sequence[str]) -> list[list[str]]:
    """Return the groups between which exactly these links are cut; none if there are no such."""
    touched = [name for name in nodes if any(name in pair for pair in cuts)]
    groups = groups_of(cuts, touched, touched)
    return groups if cuts_between(groups) == cuts else []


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
            lines.append(f"cut: {a} {'do' if a == CLIENTS else 'does'} not hear {b}")
    return lines


def describe_rule(rule: Mapping[str, Any]) -> str:
    """Describe the effect of a rule of ``fault_set``."""
    parts = []
    if drop := rule.get("drop"):
        parts.append(f"{drop * 100:.4g} % lost" if drop < 1 else "all lost")
    if rule.get("delay_ms") or rule.get("jitter_ms"):
        jitter = f" +- {rule['jitter_ms']:g} ms" if rule.get("jitter_ms") else ""
        parts.append(f"{rule.get('delay_ms', 0):g} ms late{jitter}")
    if duplicate := rule.get("duplicate"):
        parts.append(f"{duplicate * 100:.4g} % doubled")
    if reorder := rule.get("reorder"):
        parts.append(f"{reorder * 100:.4g} % out of order")
    if bandwidth := rule.get("bandwidth"):
        parts.append(f"{bandwidth:,} bytes/s")
    about = f" (of {', '.join(rule['types'])})" if rule.get("types") else ""
    return ", ".join(parts) + about
