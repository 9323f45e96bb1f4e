"""Starts the processes of a plan: supervisord if it is missing, and the nodes that are down.

The caller holds the lock.
"""

import secrets
import signal
from collections.abc import Callable

from raftcache.common.system.process_state import identify, is_alive, sample, send
from raftcache.common.system.resources import raise_file_limit

from ...admin.cluster import STOPPED
from ...errors import TryAgain
from ...progress import polling
from ..config.spec import GATEWAY
from ..folder.fault_file import end_process_faults
from ..folder.node_settings import write_settings
from ..folder.own_file import record_file
from ..folder.paths import Paths
from ..folder.restart_advice import full_restart
from ..folder.state import load, load_existing, save
from ..processes.runs import run_in
from ..supervision import gateway
from ..supervision.supervisor import DESCRIPTORS_BESIDE_CLIENTS, STOP_SECONDS, Supervisor
from .new_cluster import bootstrap_nodes
from .planning.inputs import Observed
from .planning.plan import Action, Plan
from .stop import kill_leftovers, processes_running

SUPERVISOR_SECONDS_MAX = 10.0
"""Time for an existing supervisord to answer."""


def launch_nodes(paths: Paths, plan: Plan, seen: Observed, notify: Callable[[str], None]) -> None:
    """Write the files of the plan, and start its nodes."""
    state, spec = plan.state, plan.spec
    supervisor = Supervisor(paths)
    names = [node.name for node in state.nodes]
    if not seen.is_running:
        state.run_id = secrets.token_hex(8)
    record_file(paths, state)
    save(paths, state)  # first, so that another `up` can continue after a crash
    if plan.has(Action.CREATE):
        bootstrap_nodes(paths, state, spec)
        state.bootstrapped = True
        save(paths, state)
    if not seen.is_running:
        supervisor.configure(names, restart=spec.restart)
    write_settings(paths, state, spec, seen.settings_of_running_nodes)
    if seen.is_running:
        end_process_faults(paths, [*names, GATEWAY])
        if set(names) != set(supervisor.children()):
            supervisor.reload(names)  # an `add` was interrupted before this step
        for name in plan.to_start:
            supervisor.start_program(name)
        _resume_paused(supervisor, notify)
        return
    if state.has_gateway and spec.needs_tokens:
        # If `up` is interrupted, `start` must not run the gateway with less protection.
        gateway.prepare_tokens(paths, state, spec)
        gateway.write_settings(paths, state, spec)
    raise_file_limit(spec.clients + DESCRIPTORS_BESIDE_CLIENTS)
    state.supervisor = supervisor.launch(state.run_id)
    save(paths, state)


def _resume_paused(supervisor: Supervisor, notify: Callable[[str], None]) -> None:
    for child in filter(None, [*supervisor.children().values(), supervisor.gateway()]):
        seen = sample(child.pid) if child.has_process else None
        process = identify(child.pid) if seen is not None and seen.paused else None
        if process is not None and send(process, signal.SIGCONT):
            name = "the gateway" if child.name == GATEWAY else child.name
            notify(f"{name} was paused, and was resumed")


def reach_supervisor(paths: Paths, notify: Callable[[str], None]) -> None:
    """Wait until the supervisord of this folder answers, and resume it if it is paused.

    If it stays silent and no node runs, kill it, so that `up` can start a new supervisord.

    Raises:
        TryAgain: supervisord does not answer, while its nodes work.
    """
    if (run := run_in(paths.run)) is None:
        return
    seen = sample(run.supervisor.pid)
    if seen is not None and seen.paused and send(run.supervisor, signal.SIGCONT):
        notify("supervisord was paused, and was resumed")
    for _ in polling(SUPERVISOR_SECONDS_MAX, 0.02):
        if not is_alive(run.supervisor) or Supervisor(paths).is_running():
            return
    if processes_running(run.run_id, "raftcache.node"):
        raise TryAgain(
            f"supervisord (pid {run.supervisor.pid}) does not answer; no node was started",
            hint=f"try again, or restart it with all nodes:  {full_restart(load(paths))}",
        )
    kill_leftovers(run.run_id)  # its start was interrupted before it started a node


def kill_orphans(paths: Paths, notify: Callable[[str], None]) -> None:
    """Kill the processes of a supervisord that has ended."""
    if (state := load(paths)) and kill_leftovers(state.run_id):
        notify("supervisord had ended; the processes that it left behind were killed")


def await_stopping_nodes(paths: Paths, _notify: Callable[[str], None]) -> None:
    """Wait until the nodes that an interrupted restart was stopping have exited.

    Otherwise, `up` would take them for running nodes, and would not start them.
    """
    names = [node.name for node in load_existing(paths).nodes if node.wanted == STOPPED]
    for _ in polling(STOP_SECONDS, 0.02):
        children = Supervisor(paths).children()
        if not any(children[name].has_process for name in names if name in children):
            return
