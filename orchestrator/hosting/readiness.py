"""Waits until a cluster is ready, or reports which node is not, with the end of its log."""

import time
from collections.abc import Callable, Iterable
from contextlib import closing
from typing import NamedTuple

from raftcache.common.text.program import PROGRAM
from raftcache.monitoring.health.diagnosis import Diagnosis

from ..admin.access import WAIT_ASK_SECONDS
from ..admin.observe.start_progress import StartProgress
from ..admin.observe.view import ClusterView
from ..errors import EXIT_CONFIGURATION, OrchestratorError, RefusedToStart, TryAgain, Unfinished
from ..progress import Deadline
from .access import LocalAccess, observe, prober_of, supervisor_unreachable
from .folder.fault_file import FaultFile
from .folder.logs import last_lines
from .folder.paths import Paths
from .folder.state import ClusterState
from .supervision.supervisor import NEVER_RESTARTED, Child, Supervisor

READY_SECONDS_MAX = 60.0
POLL_SECONDS = 0.02
POLL_SHARE = 0.02
"""The time between two polls, as a share of the time so far. Polls slow down nodes that restore."""
OTHERS_SECONDS = 2.0
"""How long to wait for the other nodes, which may not have heard of a new leader yet."""
LATE_SECONDS = 5.0
RESTART_SECONDS = 3
"""A node that has stopped in order less than this long ago may be in another command's restart."""
LOG_LINES_SHOWN = 10


class StartFailure(NamedTuple):
    """Why a node has failed to start, in a way that a retry would not fix."""

    words: str
    exit_code: int | None = None


def await_ready(
    paths: Paths,
    state: ClusterState,
    *,
    seconds: float,
    names: Iterable[str],
    notify: Callable[[str], None] = lambda _: None,
    on_delay: Callable[[], None] | None = None,
    needs_leader: bool = True,
) -> ClusterView:
    """Wait until there is a leader and the named nodes have caught up with it.

    Other running nodes get a moment to catch up, too. If there can be no leader, or a node is cut
    off from it, that node only has to answer. The returned view then names the obstacle.

    If a node can't start, this still waits for the others, so that the rest of the cluster works.
    A node that restores much data may take as long as it needs: the wait ends after ``seconds`` in
    which no node made progress. ``notify`` receives a line about the progress every two seconds.
    ``on_delay`` is called once if there is a leader, but nodes are late. Without ``needs_leader``,
    the nodes only have to answer.

    Raises:
        Unfinished: some node was not ready, and made no progress, or too many have lost their data.
        RefusedToStart: a node refused to start; the message has the end of its log.
    """
    deadline = Deadline(None, seconds)
    progress = StartProgress(
        deadline,
        notify,
        LocalAccess(paths).last_log_lines,
        lambda: FaultFile(paths).faults.has_timed_faults,
    )
    began = time.monotonic()
    wanted = set(names)
    supervisor = Supervisor(paths)
    failed: dict[str, StartFailure] = {}
    ready_s: float | None = None
    with closing(prober_of(paths, state)) as prober:
        while True:
            # The time for an answer grows, so that a slow node does not count as silent for ever.
            ask_seconds = max(WAIT_ASK_SECONDS, POLL_SHARE * (time.monotonic() - began))
            view = observe(paths, state, prober, ask_seconds)
            if not needs_leader and wanted <= view.statuses.keys():
                return view
            diagnosis = view.diagnose()
            missing = diagnosis.missing_majority()
            awaited = _awaited(view, diagnosis)
            not_ready = [name for name in awaited if name in wanted] or _expiring_keys(view)
            is_settled = view.leader is not None or missing is not None
            if is_settled and not not_ready:
                _require_usable_data(diagnosis, wanted)
                ready_s = ready_s or time.monotonic()
                others_wait = any(view.node(name).state == "behind" for name in awaited)
                if not others_wait or time.monotonic() > ready_s + OTHERS_SECONDS:
                    return view
                time.sleep(POLL_SECONDS)
                continue
            if on_delay and view.leader and time.monotonic() > began + LATE_SECONDS:
                on_delay()
                on_delay = None
            # First, so that the view in the error is newer than the last failure.
            only_failed = (is_settled or not needs_leader) and set(not_ready) <= set(failed)
            find_unrecoverable(supervisor, not_ready, failed)
            progress.update(view, not_ready)
            is_late = deadline.has_passed or _lacks_files(view, not_ready, began)
            # A node that is cut off only has to answer, and no fault of links prevents that.
            is_stalled = progress.is_stalled and bool(view.disk_faults)
            if is_late or is_stalled or only_failed or not view.supervisor_running:
                raise _explain(paths, view, not_ready, failed, time.monotonic() - began)
            time.sleep(max(POLL_SECONDS, POLL_SHARE * (time.monotonic() - began)))


def _awaited(view: ClusterView, diagnosis: Diagnosis) -> list[str]:
    """Return the nodes that are worth waiting for, because they may still become ready.

    A node that answers is left out if it can't catch up, for example because it is cut off.
    """
    if diagnosis.missing_majority():
        return [node.name for node in view.nodes if node.status is None]
    blocking = diagnosis.blocking_writes(view.leader)
    late = [node.name for node in view.nodes if node.state != "ready" or node.name in blocking]
    stuck = diagnosis.cut_off(late) + diagnosis.with_lost_entries
    return [name for name in late if name not in stuck]


def _expiring_keys(view: ClusterView) -> list[str]:
    """Return a list with the leader if it is busy removing expired keys; otherwise an empty list.

    Requests wait until the leader has finished, even if all nodes are ready.
    """
    leaders = [node for node in view.nodes if node.name == view.leader]
    return [node.name for node in leaders if node.reported.requests_wait_for == "expiry"]


def _lacks_files(view: ClusterView, not_ready: list[str], began: float) -> bool:
    """Return whether lost files are the only reason why the cluster is not ready.

    A node that is already writing its files again does not count, because waiting helps it.
    """
    nodes = [node.observation for node in view.nodes]
    lost = {node.id for node in nodes if node.awaits_files and not node.reported.snapshot_progress}
    if not lost or time.monotonic() < began + LATE_SECONDS:
        return False
    diagnosis = view.diagnose()
    if view.leader is not None:
        if lost.intersection(not_ready, diagnosis.blocking_writes(view.leader)):
            # A follower may need a commit or a snapshot to catch up, and both wait for the files.
            not_ready = [name for name in not_ready if view.node(name).state != "behind"]
        return lost.issuperset(not_ready)
    return not diagnosis.can_elect([name for name in diagnosis.may_vote if name not in lost])


def _require_usable_data(diagnosis: Diagnosis, names: set[str]) -> None:
    """Raise Unfinished if these nodes can't catch up even after all injected faults have ended."""
    outdated = names.intersection(diagnosis.with_lost_entries)
    obstacle = diagnosis.obstacle_of(outdated)
    if obstacle and (outdated or obstacle.needs_new_cluster):
        raise Unfinished(obstacle.reason, hint=obstacle.remedy)


def find_unrecoverable(
    supervisor: Supervisor, names: list[str], failed: dict[str, StartFailure]
) -> None:
    """Find the nodes whose start has failed for good, and stop supervisord from retrying them.

    Each of these nodes is added to ``failed``, with the reason.
    """
    children = supervisor.children()
    for name in names:
        child = children.get(name)
        if child is None or name in failed:
            continue
        reason = _reason(supervisor, child)
        if reason:
            failed[name] = reason
            supervisor.stop_program(name)  # supervisord would try again and again


def _reason(supervisor: Supervisor, child: Child) -> StartFailure | None:
    if child.state not in {"BACKOFF", "EXITED", "FATAL"}:
        return None
    code = supervisor.last_exit(child.name) if child.state != "EXITED" else child.exit_status
    if code == 0 and 0 <= child.seconds_since_exit < RESTART_SECONDS:
        return None
    if code in NEVER_RESTARTED:
        why = {
            0: "it was stopped",
            65: "its state differs from that of the other nodes",
            74: "its disk failed",
            78: "it refused to start",
        }
        return StartFailure(f"{why[code]} (exit code {code})", code)
    return StartFailure("it crashed again and again") if child.state == "FATAL" else None


def _explain(
    paths: Paths,
    view: ClusterView,
    not_ready: list[str],
    failed: dict[str, StartFailure],
    seconds: float,
) -> OrchestratorError:
    if not view.supervisor_running:
        if view.running:
            return supervisor_unreachable(paths)
        return TryAgain("the cluster was taken down meanwhile", hint=f"{PROGRAM} up")
    health = view.assess()
    blocking = view.diagnose().blocking_writes(view.leader)
    lines = []
    for name in not_ready or [node.name for node in view.nodes]:
        word = "without its files" if name in blocking else health.node(name).word
        why = failed[name].words if name in failed else f"{word} after {seconds:.0f} s"
        alarms = [alarm for concerned, alarm in view.alarms if concerned == name]
        lines.append(f"{name} is not ready: {'; '.join([why, *alarms])}")
        # A node that refuses to start prints the reason as its last line.
        count = 1 if name in failed else LOG_LINES_SHOWN
        if name in failed or name not in {*view.faults, *view.disk_faults}:
            lines += [f"  | {line}" for line in last_lines(paths.log(name), count)]
    if view.leader is not None:
        lines += [*health.problems, f"{view.leader} leads, and the running nodes keep running"]
    else:
        lines.append(health.summary)
        lines += ["the nodes that were started keep running"] if view.running else []
    refused = any(failure.exit_code == EXIT_CONFIGURATION for failure in failed.values())
    kind = RefusedToStart if refused else Unfinished
    hints = [f"{PROGRAM} logs {','.join(not_ready)} -n 100   shows more"] if not_ready else []
    if all(view.node(name).damaged for name in failed):  # Only the log explains other failures.
        hints = [*health.advice, *hints]
    return view.add_faults_to(kind("\n".join(lines), hint="\n".join(hints)))
