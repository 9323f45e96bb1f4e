"""Describes the injected faults of disks."""

from collections.abc import Mapping
from typing import Any, Final

from raftcache.common.text.names import in_order

STALLING_DELAY_MS: Final = 10_000
"""With this delay, the syncs of a start take about as long as a command waits for a node."""


def is_stalling(rule: Mapping[str, Any]) -> bool:
    """Return whether a rule may stop a node, instead of only slowing it down."""
    return bool(rule.get("full") or rule.get("delay_ms", 0) >= STALLING_DELAY_MS)


def describe_disk_rule(rule: Mapping[str, Any] | None) -> str:
    """Describe a rule as nodes report it, such as ``full, delay 200 ms``; empty without a fault."""
    rule = rule or {}
    effects = ["full"] if rule.get("full") else []
    if delay_ms := rule.get("delay_ms"):
        effects.append(f"delay {delay_ms:g} ms")
    return ", ".join(effects)


def describe_rules(rules: Mapping[str, Mapping[str, Any]]) -> list[str]:
    """Describe the rules of several nodes, a line for each different rule."""
    return describe_disks({name: describe_disk_rule(rule) for name, rule in rules.items()})


def describe_disks(faults: Mapping[str, str]) -> list[str]:
    """Group the nodes by the description of their fault, and return a line for each group."""
    groups: dict[str, list[str]] = {}
    for name in in_order(faults):
        groups.setdefault(faults[name], []).append(name)
    return [
        f"{'disk' if len(names) == 1 else 'disks'} of {', '.join(names)}: {fault}"
        for fault, names in groups.items()
        if fault
    ]
