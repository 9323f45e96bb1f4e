"""`logs` and `events`: follow what the nodes do."""

import time
from contextlib import suppress
from functools import partial
from typing import Any

from raftcache.common.formats.incidents import SUPERVISOR
from raftcache.common.text.program import PROGRAM
from raftcache.gateway.live.processes import ProcessWatch
from raftcache.monitoring.narration.elections import Elections, explain
from raftcache.monitoring.narration.sentences import narrate

from ...admin.cluster import KILLED, STOPPED
from ...admin.links import describe_order, parse_rules
from ...admin.observe.probe import is_listening
from ...admin.observe.recorder import Recorder
from ...admin.selectors import HELP, Candidates, resolve, split_selectors
from ...errors import CheckFailed, NoCluster, OrchestratorError
from ...hosting.config.spec import GATEWAY
from ...hosting.folder.fault_file import FaultFile
from ...hosting.folder.logs import follow, in_order_of_time, last_lines_with_crashes
from ...hosting.folder.paths import Paths
from ...hosting.folder.state import ClusterState, load_existing
from ...hosting.selection import observe_for_selectors
from ..command import CommandCall, argument, command, number, request_timeout, switch, to_seconds
from ..console import Console, printable

_COLOURS = ("green", "yellow", "bold", "red", "dim")


@command(
    argument(
        "nodes",
        nargs="*",
        metavar="NODES",
        help=f"{HELP}; gateway; supervisord (default: all nodes and the gateway)",
    ),
    switch("-f", "--follow", help="print new lines until Ctrl-C"),
    argument(
        "-n",
        type=number(0, 10**9),
        default=20,
        metavar="N",
        help="number of lines of each log (default: 20)",
    ),
)
def run_logs(call: CommandCall) -> None:
    """Print the last lines of the logs in the order of time, with alarms, crashes and faults.

    With --json, the gateway is included only if it is named. Exit code 1 if no log exists.

    Examples:
        bin/cluster logs -f
        bin/cluster logs leader -n 100
        bin/cluster logs supervisord
    """
    paths = call.paths
    state = load_existing(paths)
    names = _chosen(call, paths, state)
    if missing := [name for name in names if not paths.log(name).exists()]:
        problem = f"there is no log of {', '.join(missing)} in {paths.logs}"
        if missing == names and not call.options.follow:
            raise CheckFailed(problem, hint=f"{PROGRAM} logs -f   waits for new lines")
        call.console.note(problem)
    found = last_lines_with_crashes(paths, names, call.options.n)
    if call.console.as_json and not call.options.follow:
        call.console.document(
            logs=[
                {"node": name, "file": str(paths.log(name)), "lines": lines}
                for name, lines in found.items()
            ]
        )
        return
    for name, line in in_order_of_time(found):
        _print_line(call, names, name, line)
    if call.options.follow:
        for name, line in follow(paths, names):
            _print_line(call, names, name, line)


def _chosen(call: CommandCall, paths: Paths, state: ClusterState) -> list[str]:
    texts = [part for text in call.options.nodes for part in split_selectors(text)]
    names = [node.name for node in state.nodes]
    if not texts:
        return [*names, GATEWAY] if state.has_gateway and not call.console.as_json else names
    others = (SUPERVISOR, GATEWAY)
    plain = [text for text in texts if text not in others]
    chosen = [name for name in others if name in texts]
    if not plain:
        return chosen
    if all(name in names for name in plain):
        # Names need no reply of the nodes: logs matter most when no node answers.
        candidates = Candidates(names, [], [], None, state.old_leader)
    else:
        candidates = observe_for_selectors(paths, state, plain).candidates(state)
    return [*chosen, *resolve(plain, candidates)]


def _print_line(call: CommandCall, names: list[str], name: str, line: str) -> None:
    if call.console.as_json:
        call.console.record(node=name, line=line)
        return
    colour = _COLOURS[names.index(name) % len(_COLOURS)]
    text = printable(line.encode())
    print(f"{call.console.paint(name, colour)} | {text}" if len(names) > 1 else text, flush=True)


_LISTEN_SECONDS = 2.0
_KNOWN = ("t_ms", "node", "term", "kind")
_INDENT = " " * 14


@command(
    switch("-f", "--follow", help="print events until Ctrl-C"),
    argument(
        "--for",
        dest="duration",
        type=to_seconds,
        default=_LISTEN_SECONDS,
        metavar="2s",
        help="how long to listen (default: 2s)",
    ),
    switch("--all", help="print every event with its fields, commits too"),
    request_timeout(),
)
def run_events(call: CommandCall) -> None:
    """Print what the nodes do as it happens: elections, votes and their reasons, and faults.

    Past events are not kept: run this command in one terminal, and inject a fault in another. If no
    node can be reached, the command says why on standard error, and continues as soon as a node
    answers.

    Examples:
        bin/cluster events -f
        bin/cluster events --for 10s --all   # every event, commits too
        bin/cluster events --for 10s --json
    """
    cluster = call.cluster
    seconds = None if call.options.follow else call.options.duration
    state = cluster.load() if seconds is None else cluster.load_running()
    if (
        seconds is not None
        and not cluster.is_remote
        and not any(is_listening(node.client) for node in state.nodes)
    ):
        raise NoCluster("no node is running", hint=f"{PROGRAM} up")
    call.console.note("listening" + ("; Ctrl-C ends" if seconds is None else f" for {seconds:g} s"))
    printer = _EventPrinter(call.console, [node.name for node in state.nodes], raw=call.options.all)
    recorder = None
    if call.options.all and call.console.as_json:
        processes = None if cluster.is_remote else ProcessWatch(partial(_ending_of, call.paths))
        recorder = Recorder(state, cluster.load, processes)
    for event in cluster.listen(state, seconds, call.console.note, recorder):
        if event.get("kind") == "commit" and not call.options.all:
            continue
        if call.console.as_json:
            call.console.record(**event)
        else:
            printer.print_event(event)


def _ending_of(paths: Paths, node: str) -> str:
    """Return ``killed`` or ``stopped`` if a fault keeps a node down; otherwise nothing."""
    with suppress(OrchestratorError):  # The cluster may have been deleted.
        if (state := FaultFile(paths).faults.process_state(node)) in {KILLED, STOPPED}:
            return state
    return ""


class _EventPrinter:
    """Prints events as lines, with the time since the start of the command."""

    def __init__(self, console: Console, nodes: list[str], *, raw: bool) -> None:
        self._console = console
        self._nodes = nodes
        self._raw = raw
        self._elections = Elections()
        self._began_ms = time.monotonic() * 1_000

    def print_event(self, event: dict[str, Any]) -> None:
        """Print an event. At the end of an election, print a summary."""
        at_ms = event.get("t_ms")
        since_s = (float(at_ms) - self._began_ms) / 1_000 if isinstance(at_ms, int | float) else 0.0
        election = self._elections.add(event)
        if self._raw:
            details = " ".join(
                f"{key}={value}" for key, value in event.items() if key not in _KNOWN
            )
            place = f"{event.get('node')}@{event.get('term')}"
            self._line(since_s, f"{place:<8} {event.get('kind')}  {details}")
        elif election is not None:
            headline, *sentences = explain(election, self._nodes)
            self._line(since_s, headline, "bold")
            for sentence in sentences:
                print(printable(f"{_INDENT}{sentence}".encode()), flush=True)
        elif str(event.get("kind", "")).startswith("fault_"):
            order = describe_order(str(event.get("node")), parse_rules(event.get("rules")))
            self._line(since_s, order)
        elif (line := narrate(event)) is not None:
            self._line(since_s, line.text)

    def _line(self, since_s: float, text: str, colour: str = "") -> None:
        shown = self._console.paint(printable(text.encode()), colour)
        print(f"{since_s:8.3f} s  {shown}", flush=True)
