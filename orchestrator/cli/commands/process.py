"""`kill`, `stop`, `pause`, `resume`, `start` and `restart`."""

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

import msgspec

from raftcache.common.text.program import PROGRAM
from raftcache.monitoring.health.diagnosis import Obstacle

from ...admin.access import current_view
from ...admin.cluster import PAUSED, UP
from ...admin.faults import new_fault_id
from ...admin.observe.election_wait import LeaderWait
from ...admin.observe.failover import WAIT_SECONDS, Failover, after_wait, first_leader_after
from ...admin.observe.view import ClusterView
from ...admin.selectors import HELP
from ...errors import reporting_changes
from ...hosting.access import observe_once
from ...hosting.config.spec import GATEWAY
from ...hosting.folder.fault_file import FaultFile
from ...hosting.folder.state import MEMORY, load_existing
from ...hosting.lifecycle import process_control
from ...hosting.lifecycle.cleanup import CleanupStack
from ...hosting.lifecycle.planning.processes import compare
from ...hosting.lifecycle.process_control import without_gateway
from ...hosting.lifecycle.process_faults import restore_processes
from ..command import CommandCall, argument, command, switch, to_seconds
from ..console import Console
from ..differences import describe_comparison, list_processes
from ..status_table import view_as_json

_NONE_IS_DOWN = "nothing to do: none of these processes is down"
_PROCESSES = f"{HELP}; or gateway"
NODES = argument("nodes", nargs="+", metavar="NODES", help=HELP)
PROCESSES = argument("nodes", nargs="+", metavar="NODES", help=_PROCESSES)
DURATION = argument(
    "--for", dest="duration", type=to_seconds, metavar="5s", help="undo the fault after this time"
)
NO_WAIT = switch("--no-wait", help="do not wait for the next leader")


@command(PROCESSES, DURATION, NO_WAIT)
def run_kill(call: CommandCall) -> None:
    """Kill nodes or the gateway with SIGKILL.

    They stay down until `start`. If the leader is among them, wait for the election (up to a
    minute, or longer after `up --slow`), and print who leads, in which term, by whose votes, and
    after how many milliseconds.

    Examples:
        bin/cluster kill leader
        bin/cluster kill leader --for 5s   # and start it again after 5 s
        bin/cluster kill minority          # as many as the cluster can lose
        bin/cluster kill n1,n3 --no-wait
        bin/cluster kill gateway           # its clients lose their connections
    """
    _inject(call, "kill", "killed", process_control.kill)


@command(PROCESSES, DURATION, NO_WAIT)
def run_stop(call: CommandCall) -> None:
    """Stop nodes or the gateway with SIGTERM.

    A leader transfers its leadership first. They stay down until `start`. A stop of the gateway
    waits for job schedulers, as in `down`.

    Examples:
        bin/cluster stop leader
        bin/cluster stop one-follower --for 10s
    """
    _inject(call, "stop", "stopped", partial(process_control.stop, notify=call.console.note))


@command(PROCESSES, DURATION, NO_WAIT)
def run_pause(call: CommandCall) -> None:
    """Suspend nodes or the gateway with SIGSTOP.

    They keep their connections but do not answer, as on a host that swaps. The other nodes notice
    the pause only by the election timeout, so a new leader takes longer than after `kill`. `resume`
    continues the paused processes.

    Examples:
        bin/cluster pause leader
        bin/cluster pause leader --for 3s
    """
    _inject(call, "pause", "paused", process_control.pause)


def _inject(call: CommandCall, fault: str, done: str, inject: Callable[..., Failover]) -> None:
    """Inject a fault and report its effect; with ``--for``, undo it afterwards."""
    options = call.options
    console = call.console
    nodes: list[str] = options.nodes
    if options.duration is not None:
        # The nodes must be known before the fault, because a Ctrl-C may come at any time.
        nodes = process_control.choose(call.paths, fault, nodes)
    fault_id = "" if options.duration is None else new_fault_id()
    undone: dict[str, Any] = {}

    def undo() -> None:
        undone.update(for_s=options.duration, **_undo(call, fault, nodes, fault_id))

    with undone_after(options.duration, undo):
        failover = inject(call.paths, nodes, wait=not options.no_wait, fault_id=fault_id)
        led = failover.old_leader
        term = f" (led term {failover.old_term})"
        down = failover.already_down
        hit = [name for name in failover.nodes if name not in down]
        if names := [f"{name}{term}" if name == led else name for name in hit]:
            console.say(f"{done} {list_processes(names)}")
        if down:
            console.say(
                f"{list_processes(down)} {'was' if len(down) == 1 else 'were'} already down"
            )
        if fault == "pause":
            _report_down(call, hit)
        back = "resume" if fault == "pause" else "start"
        if GATEWAY in names:
            effect = "get no replies" if fault == "pause" else "have lost their connections"
            console.say(f"  the gateway's clients {effect}:  {PROGRAM} {back}   undoes it")
        failover = after_slow_election(call, failover)
        remedy = "" if failover.has_quorum else _remedy_for_lost_data(call)
        for line in who_leads(console, failover, back, fault, remedy):
            console.say(f"  {line}")
    document_failover(console, failover, **undone)


def _remedy_for_lost_data(call: CommandCall) -> str:
    """Return what to do if a fault can't be undone, because the data was in memory."""
    state = load_existing(call.paths)
    obstacle = observe_once(call.paths, state).obstacle() if state.durability == MEMORY else None
    return obstacle.remedy if obstacle else ""


def _report_down(call: CommandCall, paused: list[str]) -> None:
    faults = FaultFile(call.paths).faults
    for name in paused:
        if faults.process_state(name) not in {UP, PAUSED}:
            call.console.say(f"  {list_processes([name])} stays down until its other fault ends")


def _undo(call: CommandCall, fault: str, nodes: list[str], fault_id: str) -> dict[str, Any]:
    """End the fault of ``--for``, and return the fields for the JSON output.

    A process stays down or paused if another fault still applies to it.
    """
    console = call.console
    began = time.monotonic()
    restored = restore_processes(
        call.paths, nodes, lambda faults: faults.without(fault_id), may_start=fault != "pause"
    )
    held = {name: state for name, state in restored.states.items() if state != UP}
    for name, state in held.items():
        stays = "paused" if state == PAUSED else "down"
        console.say(f"{list_processes([name])} stays {stays}, because of another fault")
    if fault == "pause":
        if restored.resumed or not held:
            _report_resumed(call, restored.resumed)
        return {"resumed": without_gateway(restored.resumed)}
    started = [name for name in restored.started if name not in held]
    view = process_control.await_started(call.paths, started, notify=console.note)
    if not started and not held:
        console.say(_NONE_IS_DOWN)
    fields = _report_started(console, "started", started, view, began)
    return {**fields, "started": without_gateway(started)}


@contextmanager
def undone_after(seconds: float | None, undo: Callable[[], object]) -> Iterator[None]:
    """Implement ``--for``: run the block, wait for ``seconds``, and then call ``undo``.

    An error or Ctrl-C calls ``undo`` at once. If ``seconds`` is None, only the block runs.
    """
    if seconds is None:
        yield
        return
    changes = ""
    with reporting_changes(lambda: changes), CleanupStack() as stack:
        stack.callback(undo)
        yield
        changes = "the fault was injected"
        sys.stdout.flush()
        time.sleep(seconds)


def after_slow_election(call: CommandCall, failover: Failover) -> Failover:
    """Complete a failover whose usual wait has ended without a leader.

    With ``--for``, there is no further wait, because it would prolong the fault.
    """
    if failover.leader or not failover.waited_seconds or call.options.duration is not None:
        return failover
    sys.stdout.flush()
    began = time.monotonic()
    observe = partial(current_view, call.cluster, call.cluster.load())
    views = LeaderWait(WAIT_SECONDS, waited=WAIT_SECONDS).views(observe)
    leader = first_leader_after(failover.old_term or 0, views)
    return after_wait(failover, time.monotonic() - began, leader)


def who_leads(
    console: Console, failover: Failover, back: str, fault: str = "fault", remedy: str = ""
) -> list[str]:
    """Describe the leadership after a fault; ``back`` is the command that undoes the fault."""
    if not failover.has_quorum:
        up = f"{failover.alive} of {failover.size} nodes up"
        lines = [f"  {remedy}" if remedy else f"  {PROGRAM} {back}   undoes it"]
        if failover.up < failover.alive:
            talk = f"at most {failover.up} of them reach each other"
            up += f", {'none reaches another' if failover.up == 1 else talk}"
            lines.append(f"  {PROGRAM} heal   removes all faults of links")
        up += f", {failover.quorum} must agree"
        return [f"{console.paint('no quorum', 'red')}: writes will wait ({up})", *lines]
    if not failover.changed and failover.leader is not None:
        return [f"{failover.leader} still leads term {failover.term}"]
    if failover.leader is None:
        seconds = failover.waited_seconds
        words = f"no new leader within {seconds:.0f} s:  {PROGRAM} wait --for leader"
        return [words] if seconds else []
    leader = console.paint(failover.leader, "bold")
    votes = " and ".join(failover.votes) if failover.votes else "its peers"
    when = "" if failover.after_ms is None else f", {failover.after_ms:.0f} ms after the {fault}"
    why = f"  ({failover.reason})" if failover.reason else ""
    return [f"{leader} leads term {failover.term}, by the votes of {votes}{when}{why}"]


def document_failover(console: Console, failover: Failover, **more: Any) -> None:
    """Print the result of a fault as JSON, with the additional fields in ``more``."""
    fields = {
        name: value
        for name, value in msgspec.structs.asdict(failover).items()
        if name not in {"up", "alive", "size", "at_ms", "already_down"}
    }
    console.document(
        **fields | _processes_as_json(failover.nodes),
        changed=failover.changed,
        has_quorum=failover.has_quorum,
        nodes_up=failover.alive,
        nodes_total=failover.size,
        **more,
    )


def _processes_as_json(names: list[str]) -> dict[str, Any]:
    """Return the field ``nodes``, and the field ``gateway`` if the command has affected it."""
    return {"nodes": without_gateway(names), **({"gateway": True} if GATEWAY in names else {})}


@command(argument("nodes", nargs="*", metavar="NODES", help=_PROCESSES))
def run_resume(call: CommandCall) -> None:
    """Continue paused nodes with SIGCONT; without NODES, all that are paused.

    Without NODES, a paused gateway continues too.

    Examples:
        bin/cluster resume
        bin/cluster resume old-leader
    """
    selectors = call.options.nodes or process_control.with_gateway(call.paths, "paused")
    resumed = process_control.resume(call.paths, selectors)
    _report_resumed(call, resumed)
    call.console.document(**_processes_as_json(resumed))


def _report_resumed(call: CommandCall, resumed: list[str]) -> None:
    call.console.say(
        f"resumed {list_processes(resumed)}" if resumed else "none of these processes was paused"
    )
    if without_gateway(resumed):
        warn(call.console, current_view(call.cluster, call.cluster.load()).obstacle())


@command(argument("nodes", nargs="*", metavar="NODES", help=_PROCESSES))
def run_start(call: CommandCall) -> None:
    """Start nodes, and wait until they have caught up; without NODES, all that are down.

    A start with much data takes a while, and reports its progress every 2 s. Without NODES, the
    gateway is started too if it is down. If too few nodes run for a majority, or cut links keep a
    node from the leader, the command succeeds once the node answers, and a warning names the
    command that helps.

    Examples:
        bin/cluster start
        bin/cluster start n2
    """
    console = call.console
    began = time.monotonic()
    selectors = call.options.nodes or process_control.with_gateway(call.paths, "down")
    started, view = process_control.start(call.paths, selectors, notify=console.note)
    if not started:
        console.say(_NONE_IS_DOWN)
    fields = _report_started(console, "started", started, view, began)
    console.document(**_processes_as_json(started), **fields)


@command(
    argument("nodes", nargs="*", default=["all"], metavar="NODES", help=_PROCESSES),
    switch(
        "--rolling",
        help="apply cluster.yaml: one node after the other, the leader last, then the gateway",
    ),
)
def run_restart(call: CommandCall) -> None:
    """Stop nodes and start them again; without NODES, all.

    With --rolling, nothing is stopped if cluster.yaml is invalid or has a setting that can't
    change. The gateway is restarted only if it is named, or for a new build, a new
    `gateway.redis`, or to turn TLS or `gateway.plaintext` on or off. The command waits and warns
    like `start`. A rolling restart ends with exit code 75 after a node that is cut off, because the
    majority may need the other nodes. A restart of the gateway waits for job schedulers, as in
    `down`.

    Examples:
        bin/cluster restart n2
        bin/cluster restart gateway
        bin/cluster restart --rolling   # the cluster stays available
    """
    began = time.monotonic()
    console = call.console
    names, view = process_control.restart(
        call.paths, call.options.nodes, rolling=call.options.rolling, notify=console.note
    )
    if not names:
        console.say(_NONE_IS_DOWN)
    fields = _report_started(console, "restarted", names, view, began)
    state = load_existing(call.paths)
    for line in describe_comparison(compare(call.paths, state, view)):
        console.note(line)
    console.document(**_processes_as_json(names), **fields)


def _report_started(
    console: Console, done: str, names: list[str], view: ClusterView, began: float
) -> dict[str, Any]:
    """Print which nodes were started; return the fields that the documents have in common."""
    seconds = time.monotonic() - began
    nodes = without_gateway(names)
    obstacle = view.obstacle(nodes)
    if nodes and obstacle:
        answer = "it answers" if len(nodes) == 1 else "they answer"
        console.say(f"{done} {', '.join(nodes)}: {answer}  ({seconds:.1f} s)")
    elif nodes:
        caught = "has" if len(nodes) == 1 else "have"
        console.say(
            f"{done} {', '.join(nodes)}: {caught} caught up with {view.leader}, which leads term "
            f"{view.term}  ({seconds:.1f} s)"
        )
    if GATEWAY in names:
        console.say(f"{done} the gateway: it accepts connections  ({seconds:.1f} s)")
    warnings = warn(console, obstacle)
    return {"seconds": round(seconds, 3), "view": view_as_json(view), "warnings": warnings}


def warn(console: Console, obstacle: Obstacle | None) -> list[str]:
    """Warn if nodes can't catch up with a leader; return the warnings for the document."""
    if obstacle is None:
        return []
    warning = f"{obstacle.reason};\n  {obstacle.remedy}"
    sys.stdout.flush()  # The warning follows the result.
    console.note(f"warning: {warning}")
    return [warning]
