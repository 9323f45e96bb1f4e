"""Describes the steps of a run, and their ends, in words."""

from msgspec.structs import asdict

from raftcache.common.text.names import join_names
from raftcache.monitoring.health.disks import describe_disk_rule
from raftcache.protocol.fault_rules import DiskRule

from ....admin.cluster import PAUSED, UP
from ....display import shorten
from ..injection.record import Fault
from ..scenario import CAPTION_ONLY, RULE_FAULTS, Scenario


def describe(fault: Fault) -> str:
    """Return a fault in words: the action, the nodes, and which of them was the leader."""
    if fault.skipped:
        return f"{fault.action} {fault.selector}".rstrip() + f": skipped, {fault.skipped}"
    if fault.action == CAPTION_ONLY:
        return fault.action
    if fault.action in {"run", "sleep"}:
        return f"{fault.action} {shorten(fault.selector)}"
    targets = ", ".join(fault.targets) or "no node"
    if fault.action == "transfer" and fault.is_redundant:
        return f"transfer to {targets}, which leads already"
    if fault.action == "transfer":
        return f"transfer from {fault.leader} to {targets}"
    role = ""
    if fault.leader in fault.targets and fault.action != "heal":
        leader = "the leader" if len(fault.targets) == 1 else f"{fault.leader} was the leader"
        role = f" ({leader} of term {fault.term})"
    if fault.action == "link":
        return f"link {fault.words}"
    if fault.disk is not None:
        return f"disk {targets}: {describe_disk(fault.disk)}{role}"
    return f"{fault.action} {fault.words or targets}{role}"


def name_step(fault: Fault) -> str:
    """Return how a verdict refers to a step of the file."""
    return f"the step `{f'{fault.action} {shorten(fault.selector)}'.rstrip()}` in line {fault.line}"


def describe_length(scenario: Scenario) -> str:
    """Return how long a scenario lasts, in words."""
    return "until its last step" if scenario.seconds is None else f"{scenario.seconds:g} s"


def describe_disk(rule: DiskRule | None) -> str:
    """Return the fault of a ``disk`` step in words; nothing for other steps."""
    return "" if rule is None else describe_disk_rule(asdict(rule))


def describe_course(fault: Fault) -> list[tuple[float, str]]:
    """Return the damage, the ends and the repairs of a fault with their times, in order.

    A fault that has simply ended for all its nodes and links at once has no such lines.
    """
    lines = [(fault.at_ms, words) for words in fault.damage.values()]
    if fault.damage or fault.ended_parts or _is_prolonged(fault):
        ends = [*fault.ended_parts, fault]
        lines += [(end.undone_ms, describe_end(end)) for end in ends if end.undone_ms is not None]
    lines += [(event.at_ms, event.text) for event in fault.repairs]
    return sorted(lines, key=lambda line: line[0])


def is_end_news(fault: Fault) -> bool:
    """Return whether the end of a fault says more than the step that has ended it, if any."""
    return not fault.is_ended_by_step or _is_prolonged(fault)


def _is_prolonged(fault: Fault) -> bool:
    return bool(fault.still_disturbed or set(fault.processes.values()) - {UP})


def describe_wait(fault: Fault) -> str:
    """Return how long a step that was executed had waited; nothing if it had not."""
    if fault.skipped or not fault.waited_ms:
        return ""
    return f"waited {fault.waited_ms / 1_000:.1f} s for {fault.waited_for}"


def describe_end(fault: Fault) -> str:
    """Return the end of a fault in words, with the nodes that other faults still affect."""
    if fault.action in RULE_FAULTS:
        return _describe_healing(fault)
    restored = ("is started again", "are started again")
    if fault.action == "pause":
        restored = ("continues", "continue")
    verbs_by_state = {UP: restored, PAUSED: ("stays paused", "stay paused")}
    names_by_verbs: dict[tuple[str, str], list[str]] = {}
    for name, state in fault.processes.items():
        verbs = verbs_by_state.get(state, ("stays down", "stay down"))
        names_by_verbs.setdefault(verbs, []).append(name)
    parts = [
        f"{join_names(names)} {verbs[len(names) > 1]}" for verbs, names in names_by_verbs.items()
    ]
    if list(names_by_verbs) != [restored]:
        earlier = {name for part in fault.ended_parts for name in part.targets}
        ended = join_names(set(fault.targets) - earlier)
        parts.insert(0, f"the {fault.action} of {ended} has ended")
    return "; ".join(parts)


def _describe_healing(fault: Fault) -> str:
    words = fault.words
    if fault.disk is not None:
        words = f"{fault.healed} ({describe_disk(fault.disk)})"
    elif fault.healed:
        words = f"{fault.healed} (of {fault.action} {fault.words})"
    elif fault.action == "isolate":
        words = f"the isolation of {', '.join(fault.targets)}"
    if fault.still_disturbed:
        words += f"; other faults remain: {fault.still_disturbed}"
    return f"healed: {words}"
