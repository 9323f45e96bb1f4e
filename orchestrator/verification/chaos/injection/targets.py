"""Chooses the nodes, links or processes of a step when it is executed."""

import random
from collections.abc import Sequence

from ....admin.cluster import PAUSED, UP
from ....admin.faults import STATE_AFTER, FaultList, LinkFault
from ....admin.observe.view import ClusterView, NodeView
from ....admin.selectors import Candidates, resolve
from ....errors import NoQuorum, UsageError
from ....hosting.folder.fault_file import FaultFile
from ....hosting.folder.paths import Paths
from ....hosting.folder.state import load_existing, update_state
from ....hosting.lifecycle.process_faults import accepts_fault
from ....hosting.selection import LEADER_SECONDS_MAX, observe_for_selectors
from ..scenario import LINK_FAULTS, PROCESS_FAULTS, REPAIRS, Step
from .link_steps import cuts_off_leader, plan
from .process_pool import ProcessPool
from .record import Fault, whole_ms_now

MAJORITY_SECONDS_MAX = 1.0
"""How long a selector waits for a leader while there is no majority. A fault may soon end."""
_LOOK_SECONDS = 0.15


def choose_from_pool(fault: Fault, pool: ProcessPool | None, faults: Sequence[Fault]) -> None:
    """Give a fault the process of the load whose turn it is, or the reason to skip it."""
    running = [] if pool is None else pool.running()
    turn = sum((other.action, other.selector) == (fault.action, fault.selector) for other in faults)
    fault.targets = [running[turn % len(running)]] if running else []
    fault.skipped = "" if running else f"no {fault.selector} runs"


def choose_nodes(
    paths: Paths, fault: Fault, step: Step, rng: random.Random, view: ClusterView | None = None
) -> LinkFault | None:
    """Give a fault its nodes and the leader, or the reason to skip it; return its links, if any.

    ``view`` is the present state of the cluster, if it is known. If the selector has waited for a
    slow election, the fault records that wait, so that later steps move as after ``when: ready``.
    """
    state = load_existing(paths)
    selectors = [] if step.action == "run" else step.selector.split()
    began_ms = whole_ms_now()
    view = view or observe_for_selectors(
        paths, state, selectors, ask_seconds=_LOOK_SECONDS, majority_seconds=MAJORITY_SECONDS_MAX
    )
    waited_ms = whole_ms_now() - began_ms
    if view.leader and waited_ms > LEADER_SECONDS_MAX * state.slowness * 1_000:
        fault.waited_ms, fault.waited_for = fault.waited_ms + waited_ms, "a leader"
    if load_existing(paths).saw_leader(view.leader, view.term):  # for the selector `old-leader`
        with update_state(paths, "chaos") as state:
            state.saw_leader(view.leader, view.term)
    nodes = view.candidates(state)
    fault.leader, fault.term = nodes.leader, view.term
    try:
        return _choose(paths, fault, step, rng, view=view, nodes=nodes)
    except (NoQuorum, UsageError) as error:
        fault.skipped = error.message
        return None


def changes_nothing(fault: Fault, link: LinkFault | None, others: FaultList) -> bool:
    """Return whether other faults have all the effects of this one already."""
    states = {name: others.process_state(name) for name in others.nodes}
    if link is not None:
        absent = [name for name, state in states.items() if state != UP]
        return link.without(absent).present_pairs <= others.link_state().cuts
    if fault.disk is not None:
        running = {name for name in fault.targets if states.get(name) == UP}
        full = {name for name, rule in others.disk_rules().items() if rule.full}
        return not running if fault.disk.delay_ms else running <= full
    affected = {UP} if fault.action == "pause" else {UP, PAUSED}
    return fault.action in STATE_AFTER and affected.isdisjoint(map(states.get, fault.targets))


def _choose(
    paths: Paths,
    fault: Fault,
    step: Step,
    rng: random.Random,
    *,
    view: ClusterView,
    nodes: Candidates,
) -> LinkFault | None:
    if step.action in {"add", "run"}:
        return None
    if step.action in LINK_FAULTS:
        link, fault.targets, fault.words = plan(step, nodes, rng)
        fault.cuts_off_leader = cuts_off_leader(link, nodes)
        return link
    names = resolve([step.selector], nodes, rng)
    if step.action == "transfer":
        names = [name for name in names if name != nodes.leader] or names
    fault.targets = [name for name in names if _fits(paths, step.action, view.node(name))]
    if not fault.targets:
        fault.is_redundant = step.action in REPAIRS
        states = ", ".join(f"{name} is {view.node(name).state}" for name in names)
        raise UsageError(states or f"no node is {step.selector} now")
    return None


def _fits(paths: Paths, action: str, node: NodeView) -> bool:
    """Return whether an action applies to a node, as the command of that name would."""
    if action in PROCESS_FAULTS:
        return accepts_fault(paths, node.name, STATE_AFTER[action])
    if action == "start":
        return not node.has_process
    if action == "resume":
        listed = FaultFile(paths).faults
        return node.state == PAUSED or listed.repaired([node.name], [PAUSED]) != listed
    return node.has_process or action != "transfer"
