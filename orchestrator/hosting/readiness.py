"""Waits until a cluster is ready, or reports which node is not, with the end of its log."""

import time
from collections.abc import Callable, Iterable
from contextlib import closing
from typing import NamedTuple

from raftcache.alarms import Alarm, sentence_of
from raftcache.common.names import join_names
from raftcache.common.program import PROGRAM

from ..admin.cluster import endpoints
from ..admin.observe.majority import cut_off, missing_majority, stays_down
from ..admin.observe.probe import Prober
from ..admin.observe.start_progress import StartProgress
from ..admin.observe.view import ClusterView
from ..errors import EXIT_CONFIGURATION, OrchestratorError, RefusedToStart, TryAgain, Unfinished
from ..progress import Deadline
from .access import LocalAccess, observe
from .folder.logs import last_lines
from .folder.paths import Paths
from .folder.state import ClusterState
from .supervision.supervisor import NEVER_RESTARTED, Child, Supervisor

POLL_SECONDS = 0.02
POLL_SHARE = 0.02
"""The time between two polls, as a share of the time so far. Polls slow down nodes that restore."""
OTHERS_SECONDS = 2.0
"""How long to wait for the other nodes, which may not have heard of a new leader yet."""
LOG_LINES_SHOWN = 10


class StartFailure(NamedTuple):
    """Why another start can't help a node."""

    words: str
    exit_code: int | None = None


def await_ready(
    paths: Paths,
    state: ClusterState,
    *,
    seconds: float,
    names: Iterable[str],
    notify: Callable[[str], None] = lambda _: None,
) -> ClusterView:
    """Wait until there is a leader and the named nodes have caught up with it.

    Other running nodes get a moment to catch up, too. If there can be no leader, or a node is cut
    off from it, that node only has to answer. :func:`find_obstacle` tells this from the result.

    If a node can't start, this still waits for the others, so that the rest of the cluster works.
    A node that restores much data may take as long as it needs: the wait ends after ``seconds`` in
    which no node made progress. ``notify`` receives a line about the progress every two seconds.

    Raises:
        Unfinished: some node was not ready, and made no progress, or too many have lost their data.
        RefusedToStart: a node refused to start; the message has the end of its log.
    """
    deadline = Deadline(None, seconds)
    progress = StartProgress(deadline, notify, LocalAccess(paths).last_log_lines)
    began = time.monotonic()
    wanted = set(names)
    supervisor = Supervisor(paths)
    failed: dict[str, StartFailure] = {}
    ready_s: float | None = None
    with closing(Prober(endpoints(state))) as prober:
        while True:
            view = observe(paths, state, prober, 0.1)
            awaited = _awaited(view)
            not_ready = [name for name in awaited if name in wanted]
            is_settled = view.leader is not None or missing_majority(view) is not None
            gone = _alarm_of_lost_data(view)
            if is_settled and not not_ready and not gone:
                _require_data_in_memory(state, view)
                ready_s = ready_s or time.monotonic()
                others_wait = any(view.node(name).state == "behind" for name in awaited)
                if not others_wait or time.monotonic() > ready_s + OTHERS_SECONDS:
                    return view
                time.sleep(POLL_SECONDS)
                continue
            find_unrecoverable(supervisor, not_ready, failed)
            quorum_is_lost = len(set(state.voters()) - set(failed)) < state.quorum()
            only_failed = is_settled and set(not_ready) <= set(failed)
            progress.update(view, not_ready)
            is_over = deadline.has_passed or only_failed or quorum_is_lost
            if gone:
                with_data = _nodes_with_data(view)
                if with_data or is_over or all(n.status or stays_down(n) for n in view.nodes):
                    raise _explain_lost_data(state, gone, with_data)
            elif is_over or not view.supervisor_running:
                raise _explain(paths, view, not_ready, failed, time.monotonic() - began)
            time.sleep(max(POLL_SECONDS, POLL_SHARE * (time.monotonic() - began)))


def _awaited(view: ClusterView) -> list[str]:
    """Return the nodes that are not ready, except those that answer and can't get any further."""
    if missing_majority(view):
        return [node.name for node in view.nodes if node.status is None]
    late = [node.name for node in view.nodes if node.state != "ready"]
    apart = cut_off(view, late)
    return [name for name in late if name not in apart]


def _alarm_of_lost_data(view: ClusterView) -> str:
    """Return why a cluster can't continue because too many voters have lost their data."""
    found = [alarm for _, alarm in view.alarms if Alarm.of(alarm) is Alarm.DATA_IS_GONE]
    return sentence_of(found[0]) if found else ""


def _require_data_in_memory(state: ClusterState, view: ClusterView) -> None:
    """Raise Unfinished if the majority depends on nodes whose data ended with their process.

    The running nodes raise no alarm, because they have not seen these nodes come back empty.
    """
    if not missing_majority(view) or state.durability != "memory":
        return
    voters = [node for node in view.nodes if node.voter]
    lost = [node.name for node in voters if stays_down(node) or node.reported.role == "joining"]
    if len(voters) - len(lost) < view.quorum:
        why = (
            f"no majority can be restored: {join_names(lost)} had the data only in memory; "
            f"`{PROGRAM} down && {PROGRAM} up` makes a new, empty cluster"
        )
        raise _explain_lost_data(state, why, _nodes_with_data(view))


def _nodes_with_data(view: ClusterView) -> list[str]:
    return [node.name for node in view.nodes if node.reported.last_index]


def _explain_lost_data(state: ClusterState, why: str, with_data: list[str]) -> Unfinished:
    if not with_data:
        return Unfinished(why)
    command = f"{PROGRAM} snapshot save FILE --from {with_data[0]}"
    if state.durability != "memory":
        command = f"{PROGRAM} down && {command} --offline"
    return Unfinished(why, hint=f"{command}   saves what {with_data[0]} has")


def asks_for_replacement(paths: Paths, name: str) -> bool:
    """Return whether the last log line of a node asks for `replace`: its directory is damaged."""
    return any(f"{PROGRAM} replace {name}" in line for line in last_lines(paths.log(name), 1))


def find_unrecoverable(
    supervisor: Supervisor, names: list[str], failed: dict[str, StartFailure]
) -> None:
    """Add nodes that another start can't help to ``failed``, with the reason, and stop them."""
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
        return TryAgain("the cluster was taken down meanwhile", hint=f"{PROGRAM} up")
    lines = []
    for name in not_ready or [node.name for node in view.nodes]:
        why = (
            failed[name].words
            if name in failed
            else f"{view.node(name).state} after {seconds:.0f} s"
        )
        alarms = [alarm for concerned, alarm in view.alarms if concerned == name]
        lines.append(f"{name} is not ready: {'; '.join([why, *alarms])}")
        # A node that refuses to start prints the reason as its last line.
        count = 1 if name in failed else LOG_LINES_SHOWN
        lines += [f"  | {line}" for line in last_lines(paths.log(name), count)]
    if view.faults:
        lines.append(f"faults between the nodes are in force:  {PROGRAM} heal   ends them")
    if view.leader is not None:
        lines.append(f"{view.leader} leads, and what runs is left running")
    else:
        lines.append("the nodes that were started keep running")
    refused = any(failure.exit_code == EXIT_CONFIGURATION for failure in failed.values())
    kind = RefusedToStart if refused else Unfinished
    hints = [f"{PROGRAM} logs {','.join(not_ready)} -n 100   shows more"] if not_ready else []
    damaged = [name for name in failed if asks_for_replacement(paths, name)]
    if damaged and view.leader is not None:
        names = ",".join(damaged)
        hints.insert(0, f"{PROGRAM} replace {names}   copies its data from the other nodes")
    return kind("\n".join(lines), hint="\n".join(hints))
