"""Executes the steps of a scenario at their times, and postpones steps with ``when: ready``.

While a step waits, the time of the scenario stands still: later steps and the end keep their
distance from it. Faults that are in force still end after their time.
"""

import time
from collections.abc import Callable
from contextlib import closing

from raftcache.common.text.names import join_names
from raftcache.monitoring.health.links import is_cut

from ....admin.cluster import UP
from ....admin.faults import FaultList
from ....admin.observe.election_wait import LeaderWait
from ....admin.observe.view import ClusterView
from ....hosting.access import observe, prober_of
from ....hosting.folder.fault_file import FaultFile
from ....hosting.folder.state import load_existing
from ..scenario import ScheduledStep
from .agenda import ANNOUNCE_MS, WAIT_MS_MAX, Agenda
from .faults import FaultInjector
from .record import Fault, Wait, whole_ms_now

ALL_WAITS_MS = 60_000
"""All waits of a run together may take this much longer than its duration."""
AFTER_LAST_STEP_MS = 1_000
"""How long a scenario that ends after its last step lets the load see the effect of that step."""
_TURN_SECONDS = 0.1
_POLL_SECONDS = 0.05


class Readiness:
    """What a step with ``when: ready`` waits for."""

    patience = 1.0
    """The factor for the limits of the waits."""

    def find_missing(self, view: ClusterView, faults: FaultList) -> str:
        """Return what the step has to wait for, if anything."""
        return find_missing(view, faults)


def drive(
    faults: FaultInjector,
    agenda: Agenda,
    *,
    began_ms: float,
    go_on: Callable[[float], bool],
    notify: Callable[[str], None],
    readiness: Readiness | None = None,
) -> None:
    """Execute each step at its time or in its turn, and undo faults, until the scenario ends.

    ``go_on`` is called about ten times a second with the scenario's time; False ends the run.
    ``notify`` is told what a step waits for, if that takes long.
    Steps that were due, but that earlier steps delayed until then, are recorded as skipped.
    """
    readiness = readiness or Readiness()
    end_ms = agenda.scenario.duration_ms
    waited_ms = 0
    busy_ms = 0.0
    with faults.undoing_in_time():
        while (now_ms := whole_ms_now() - began_ms - waited_ms) < end_ms and go_on(now_ms):
            faults.check()
            if not agenda.is_finished(faults):
                busy_ms = now_ms
            elif now_ms >= busy_ms + AFTER_LAST_STEP_MS:
                return
            agenda.poll(faults, notify)
            due = agenda.find_free()
            if due is None or now_ms < due.at_ms:
                next_ms = end_ms if due is None else due.at_ms
                wake_ms = whole_ms_now() + min(next_ms - now_ms, _TURN_SECONDS * 1_000)
                faults.repair_damage()
                time.sleep(max(0, wake_ms - whole_ms_now()) / 1_000)
                continue
            left_ms = end_ms + ALL_WAITS_MS * readiness.patience - waited_ms
            agenda.take(due)
            done = _execute(faults, due, readiness, lambda: go_on(now_ms), notify, left_ms=left_ms)
            if done is None:
                return
            agenda.follow(faults, due.step, done)
            moved_ms = done.waited_ms if due.step.when_ready else min(done.waited_ms, left_ms)
            waited_ms += int(max(0, moved_ms))
    agenda.close(faults, now_ms)


def _execute(
    faults: FaultInjector,
    due: ScheduledStep,
    readiness: Readiness,
    go_on: Callable[[], bool],
    notify: Callable[[str], None],
    *,
    left_ms: float,
) -> Fault | None:
    """Execute or skip a step; return its record, or None if the run has ended.

    ``left_ms`` is what is left of the time for all waits.
    """
    if not due.step.when_ready:
        return faults.fire(due)
    limit_ms = min(WAIT_MS_MAX * readiness.patience, left_ms)
    wait = await_ready(faults, due, readiness, go_on, notify, limit_ms=limit_ms)
    if wait is None:
        return None
    if wait.view is None and limit_ms == left_ms:
        why = f"it needed {wait.reason}, but the time for all waits of the run was used up"
        return faults.skip(due, why, wait)
    if wait.view is None:
        return faults.skip(due, f"it waited {wait.ms / 1_000:.0f} s for {wait.reason}", wait)
    return faults.fire(due, wait)


def await_ready(
    faults: FaultInjector,
    due: ScheduledStep,
    readiness: Readiness,
    go_on: Callable[[], bool],
    notify: Callable[[str], None],
    *,
    limit_ms: float,
) -> Wait | None:
    """Wait until the cluster is ready for a step, or the time is over. None: the run has ended."""
    paths = faults.paths
    state = load_existing(paths)
    began_ms = whole_ms_now()
    wait = LeaderWait(limit_ms / 1_000)
    reason = ""
    is_announced = False
    with closing(prober_of(paths, state)) as prober:
        while True:
            in_repair = faults.repair_damage()
            # In this order, a node whose fault ends meanwhile is still waited for.
            overdue = faults.overdue(due)
            view = observe(paths, state, prober)
            missing = readiness.find_missing(view, FaultFile(paths).faults)
            if in_repair:
                missing = f"the repair of {join_names(in_repair)}"
            if overdue:
                missing = f"the end of the {overdue[0].action} step in line {overdue[0].line}"
            waited_ms = whole_ms_now() - began_ms
            if not missing:
                return Wait(waited_ms if reason else 0, reason, view)
            reason = missing
            if not wait.continues(view):
                return Wait(waited_ms, reason, None)
            if waited_ms >= ANNOUNCE_MS and not is_announced:
                notify(f"the next step waits for {reason}")
                is_announced = True
            faults.check()
            if not go_on():
                return None
            time.sleep(_POLL_SECONDS)


def find_missing(view: ClusterView, faults: FaultList) -> str:
    """Return what a step has to wait for; nothing if every node that should run has caught up.

    A node should run unless a fault has ended or paused its process.
    """
    if view.leader is None or faults.process_state(view.leader) != UP:
        return "a leader"
    # A node that has just been resumed or cut off may still report that it is ready.
    cuts = faults.link_state().cuts
    late = [
        node.name
        for node in view.nodes
        if faults.process_state(node.name) == UP
        and (
            (node.state, node.term) != ("ready", view.term) or is_cut(cuts, node.name, view.leader)
        )
    ]
    return f"{join_names(late)} to catch up" if late else ""
