"""The state of the links between nodes, the rules for each node, and their descriptions.

A pair (sender, receiver) is one direction of a link. Both ends of a cut pair have a rule, so that
no message passes while a partition changes. Other faults have a rule at the sender only, because
they would happen twice otherwise. Clients have no rules, so the receiver has the rules for
requests.
"""

import random
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import permutations
from typing import Any

import msgspec

from raftcache.common.text.names import CLIENTS, in_order
from raftcache.common.text.program import PROGRAM
from raftcache.monitoring.health.links import Pair, describe_cuts
from raftcache.monitoring.health.links import describe_rule as describe_fields
from raftcache.protocol.fault_rules import FaultRule

from ..display import shell_word
from ..errors import UsageError
from .selectors import Candidates, resolve, split_selectors


class LinkRule(msgspec.Struct, frozen=True):
    """What happens to the messages of a pair, other than a cut."""

    source: str
    rule: FaultRule
    """The rule at the sender."""

    @property
    def pair(self) -> Pair:
        """The pair that has the fault."""
        return self.source, self.rule.peer


class LinkState(msgspec.Struct, frozen=True):
    """The effect of all injected faults on the links of a cluster."""

    cuts: frozenset[Pair] = frozenset()
    faults: tuple[LinkRule, ...] = ()

    def __bool__(self) -> bool:
        """Return whether there are any faults."""
        return bool(self.cuts or self.faults)


def links_from_rules(rules: Mapping[str, Sequence[FaultRule]]) -> LinkState:
    """Return the faults that result from the rules of all nodes."""
    cuts: set[Pair] = set()
    faults: list[LinkRule] = []
    for name in in_order(rules):
        for rule in rules[name]:
            outward = rule.direction == "out"
            source, target = (name, rule.peer) if outward else (rule.peer, name)
            if rule.is_cut:
                cuts.add((source, target))
            else:
                plain = msgspec.structs.replace(rule, peer=target, direction="out")
                faults.append(LinkRule(source, plain))
    return LinkState(frozenset(cuts), tuple(faults))


def parse_rules(fields: object) -> list[FaultRule]:
    """Decode the rules in a node's reply; skip rules of an unknown, newer kind."""
    found = []
    for entry in fields if isinstance(fields, list) else []:
        with suppress(msgspec.ValidationError):
            found.append(msgspec.convert(entry, FaultRule, strict=False))
    return found


def rules_for(links: LinkState, name: str) -> list[FaultRule]:
    """Return the rules for a node, cuts first, because the first matching rule applies."""
    rules = []
    for source, target in sorted(links.cuts):
        if source == name:
            rules.append(FaultRule(peer=target, direction="out", drop=1.0))
        elif target == name:
            rules.append(FaultRule(peer=source, direction="in", drop=1.0))
    for fault in sorted(links.faults, key=lambda fault: not fault.rule.types):
        if fault.source == name:
            rules.append(fault.rule)
        elif fault.pair == (CLIENTS, name):
            rules.append(msgspec.structs.replace(fault.rule, peer=CLIENTS, direction="in"))
    return rules


def parse_groups(
    texts: Sequence[str], candidates: Candidates, rng: random.Random | None = None
) -> list[list[str]]:
    """Parse the groups of a partition, such as `n1|n2,n3` or `leader|followers`.

    Selectors such as `followers` or `one` match only nodes that are in no earlier group.

    Raises:
        UsageError: there are fewer than two groups, or one is empty or unknown.
    """
    parts = [part.strip() for text in texts for part in text.split("|")]
    example = f"{PROGRAM} partition 'leader|followers'"
    if len(parts) < 2:
        raise UsageError(
            "a partition has at least two groups, with | between them (and quotes around)",
            hint=f"{example}\n{PROGRAM} isolate {shell_word(parts[0] or 'leader')}",
        )
    if not all(parts):
        raise UsageError("one of the groups is empty", hint=example)
    groups: list[list[str]] = []
    taken: set[str] = set()
    for part in parts:
        names = _group(part, candidates, taken, rng)
        if not names:
            raise UsageError(f"no node is left that '{part}' could mean", hint=example)
        taken.update(names)
        groups.append(names)
    return groups


_FIXED = {"leader", "old-leader"}


def _group(
    text: str, candidates: Candidates, taken: set[str], rng: random.Random | None
) -> list[str]:
    left = msgspec.structs.replace(
        candidates,
        up=[name for name in candidates.up if name not in taken],
        paused=[name for name in candidates.paused if name not in taken],
    )
    meant: set[str] = set()
    for word in split_selectors(text):
        names = resolve([word], left, rng)
        if word not in {*_FIXED, *candidates.names}:
            names = [name for name in names if name not in taken]
        meant.update(names)
    return [name for name in candidates.names if name in meant]


def cuts_around(
    names: Iterable[str], nodes: Iterable[str], *, inward: bool = True, outward: bool = True
) -> frozenset[Pair]:
    """Return the pairs to (``inward``) and from (``outward``) each of these nodes."""
    isolated = set(names)
    return frozenset(
        (source, target)
        for source, target in permutations(nodes, 2)
        if (outward and source in isolated) or (inward and target in isolated)
    )


def as_json(links: LinkState) -> dict[str, Any]:
    """Return the faults as JSON values."""
    return {
        "cuts": [{"from": source, "to": target} for source, target in sorted(links.cuts)],
        "links": [
            {
                "from": fault.source,
                "to": fault.rule.peer,
                **{
                    name: value
                    for name, value in msgspec.structs.asdict(fault.rule).items()
                    if name not in {"peer", "direction"} and value not in {None, ()}
                },
            }
            for fault in links.faults
        ],
    }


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


def describe_links(links: LinkState, nodes: Sequence[str]) -> list[str]:
    """Describe the cuts and the other faults, a line for each."""
    return [*describe_cuts(links.cuts, nodes), *describe_faults(links)]


def describe_faults(links: LinkState) -> list[str]:
    """Describe other faults, a line for each link, or for each direction if they differ."""
    faults = dict.fromkeys(
        (fault.pair, msgspec.structs.replace(fault.rule, peer="")) for fault in links.faults
    )
    lines: dict[tuple[Pair, FaultRule], str] = {}
    for (source, target), rule in faults:
        opposite = (target, source), rule
        if opposite not in lines:
            arrow = "<->" if opposite in faults else "->"
            lines[(source, target), rule] = f"{source} {arrow} {target}: {describe_rule(rule)}"
    return list(lines.values())


def describe_rule(rule: FaultRule) -> str:
    """Describe the effect of a rule."""
    return describe_fields(msgspec.structs.asdict(rule))
