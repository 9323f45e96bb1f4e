"""Chooses the nodes, links or processes of a step when it is executed."""

import random
import time
from collections.abc import Sequence
from contextlib import closing

from ....admin.cluster import UP, endpoints
from ....admin.faults import LinkFault
from ....admin.observe.probe import Prober
from ....admin.observe.view import ClusterView, NodeView
from ....admin.selectors import Candidates, resolve
from ....errors import NoQuorum, UsageError
from ....hosting.access import observe
from ....hosting.folder.fault_file import FaultFile
from ....hosting.folder.paths import Paths
from ....hosting.folder.state import load_existing, update_state
from ..scenario import LINK_FAULTS, PROCESS_FAULTS, Step
from .link_steps import cuts_off_leader, plan
from .process_pool import ProcessPool
from .record import Fault

LEADER_SECONDS_MAX = 1.0
"""How long a step on the leader waits for an election."""
_LOOK_SECONDS = 0.15
_POLL_SECONDS = 0.02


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

    ``view`` is the present state of the cluster, if it is known.
    """
    state = load_existing(paths)
    deadline = time.monotonic() + LEADER_SECONDS_MAX
    with closing(Prober(endpoints(state))) as prober:
        while True:
            view = view or observe(paths, state, prober, _LOOK_SECONDS)
            fault.leader, fault.term = view.leader, view.term
            if state.saw_leader(view.leader, view.term):  # for the selector `old-leader`
                with update_state(paths, "chaos") as stored:
                    stored.saw_leader(view.leader, view.term)
            try:
                return _choose(paths, fault, step, rng, view=view, nodes=view.candidates(state))
            except (NoQuorum, UsageError) as error:
                if isinstance(error, UsageError) or time.monotonic() > deadline:
                    fault.skipped = error.message
                    return None
            view = None
            time.sleep(_POLL_SECONDS)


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
    listed = FaultFile(paths).faults
    fault.targets = [
        name
        for name in names
        if _fits(step.action, view.node(name), has_fault=listed.process_state(name) != UP)
    ]
    if not fault.targets:
        states = ", ".join(f"{name} is {view.node(name).state}" for name in names)
        raise UsageError(states or f"no node is {step.selector} now")
    return None


def _fits(action: str, node: NodeView, *, has_fault: bool) -> bool:
    """Return whether an action applies to a node. A fault can prolong an earlier fault."""
    if action in {"remove", "heal"}:
        return True
    if action == "start":
        return not node.has_process
    if action == "resume":
        return node.state == "paused"
    return node.has_process or (has_fault and action in PROCESS_FAULTS)
