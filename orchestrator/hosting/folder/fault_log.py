"""Logs injected faults and their ends, so that they can be told from real failures.

The lines go into the log of supervisord, beside the kills and starts that it logs itself. A node
could not log its own pause, nor a fault that begins while it is down. `logs` and the live page show
each line for the processes that it names.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress

from raftcache.common.formats.incidents import injected_line
from raftcache.common.text.names import CLIENTS, in_order
from raftcache.monitoring.health.disks import describe_disk_rule
from raftcache.monitoring.health.history import link_lines
from raftcache.monitoring.health.links import Pair
from raftcache.monitoring.health.model import Link

from ...admin.cluster import PAUSED, UP
from ...admin.faults import CUT, FaultList
from ...admin.links import describe_rule
from .paths import Paths


def log_fault(paths: Paths, what: str, names: Iterable[str], text: str) -> None:
    """Log a fault or its end. ``what`` and ``text`` are as in the event ``history``.

    On a full disk, the fault is injected without a line.
    """
    with suppress(OSError):
        paths.logs.mkdir(mode=0o700, exist_ok=True)  # It may have been deleted.
        with paths.supervisor_log.open("a", encoding="utf-8") as log:
            log.write(injected_line(what, names, text))


def log_changes(paths: Paths, before: FaultList, after: FaultList) -> None:
    """Log how a change of the fault list affects links and disks, and which pauses it ends."""
    for line in link_lines(0, _links_of(before), _links_of(after), after.nodes, after.nodes):
        names = [name for name in line.nodes if name != CLIENTS]
        log_fault(paths, line.what, names, line.text.replace(CLIENTS, "clients"))
    for what, name, text in _changes_of_nodes(before, after):
        log_fault(paths, what, [name], text)


def _links_of(faults: FaultList) -> dict[Pair, Link]:
    """Return the faulty links. As on the page, a node without its clients is only disturbed."""
    state = faults.link_state()
    effects: dict[Pair, list[str]] = {}
    for link in state.faults:
        effects.setdefault(link.pair, []).append(describe_rule(link.rule))
    effects |= {pair: [describe_rule(CUT)] for pair in sorted(state.cuts)}
    return {
        pair: Link(*pair, pair in state.cuts and CLIENTS not in pair, "; ".join(texts))
        for pair, texts in effects.items()
    }


def _changes_of_nodes(before: FaultList, after: FaultList) -> Iterator[tuple[str, str, str]]:
    old_disks, disks = before.disk_maps(), after.disk_maps()
    for name in in_order(old_disks | disks):
        if name not in disks:
            yield "healed", name, f"{name} has a healthy disk again"
        elif disks[name] != old_disks.get(name):
            yield "disturbed", name, f"{name} has a disk fault: {describe_disk_rule(disks[name])}"
    for name in in_order({name for fault in before.processes for name in fault.names}):
        if before.process_state(name) == PAUSED and after.process_state(name) == UP:
            yield "resumed", name, "was resumed by a command"
