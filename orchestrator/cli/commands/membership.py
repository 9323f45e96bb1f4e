"""`add`, `remove`, `replace`, `scale` and `transfer`."""

import time
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Any, TypeVar

import msgspec

from raftcache.common.text.names import natural_key
from raftcache.common.text.program import PROGRAM

from ...admin.addresses import is_ip_address, parse_address, parse_endpoint, shown
from ...admin.membership.change import Outcome
from ...admin.membership.operation import NewNode, Operation
from ...admin.observe.view import ClusterView
from ...admin.selectors import HELP
from ...display import from_here
from ...errors import UsageError, reporting_changes
from ...hosting.config.spec import NODES_MAX
from ...hosting.membership.commands import LocalOperation, begin
from ...progress import time_limit
from ..command import CommandCall, argument, command, number, request_timeout, switch, to_seconds
from ..console import Console
from ..status_table import view_as_json
from .process import NODES

_Operation = TypeVar("_Operation", bound=Operation)

_TIMEOUT = argument(
    "--timeout",
    type=to_seconds,
    metavar="60s",
    help="how long to wait for a leader, and for a new node to catch up (default: until there is "
    "no progress for 60s)",
)


@command(
    argument("node", nargs="?", metavar="NAME", help="the same as --name"),
    argument(
        "--name", default="", metavar="n4", help="name of the node (default: the next free name)"
    ),
    argument(
        "--address",
        type=parse_endpoint,
        metavar="HOST[:PORT]",
        help="with --endpoints: where the node listens for clients (default port: 7400); other"
        " nodes reach it at PORT + 100",
    ),
    argument(
        "--peer-port",
        type=number(1024, 65_535),
        metavar="PORT",
        help="port for the other nodes (default: by base_port)",
    ),
    _TIMEOUT,
)
def run_add(call: CommandCall) -> None:
    """Add a node with the next free name and ports.

    The node first copies the data as a learner; once it has caught up it becomes a voter, and `add`
    returns. The cluster serves requests meanwhile. A node that can't start is removed again. If
    `add` is interrupted, the next command completes or undoes the change.

    With --endpoints, a node is admitted that runs on any host, and no process is started. The node
    becomes a voter once it runs and has caught up.

    Examples:
        bin/cluster add
        bin/cluster add --timeout 10m   # gives up after 10 minutes
        bin/cluster scale 5             # adds several at once
    """
    options = call.options
    name = options.node or options.name
    if options.node and options.name not in {"", options.node}:
        raise UsageError("NAME and --name differ")
    if call.remote is None:
        if options.address is not None:
            raise UsageError("--address is for --endpoints: this cluster starts its nodes itself")
    elif not name or options.address is None:
        example = f"{PROGRAM} add n4 --address n4.example"
        raise UsageError("a NAME and its --address are needed", hint=example)
    elif options.peer_port is not None:
        raise UsageError("--peer-port is for nodes of this host; other nodes use PORT + 100")
    new = NewNode(name, options.address or "", options.peer_port)
    with _reported(call, _begin(call, "add")) as operation:
        operation.add(new, options.timeout)
    if call.remote is not None and operation.view.node(name).status is None:
        others = [shown(node.client) for node in operation.view.nodes if node.name != name]
        start = _node_command(name, new.client, others, secure=call.remote.key is not None)
        call.console.note(f"start {name} on its host; it votes once it has caught up:\n  {start}")


@command(
    NODES,
    switch("--by-name", help="take NODES as names only (for scripts)"),
    request_timeout(),
)
def run_remove(call: CommandCall) -> None:
    """Remove nodes permanently, in one change of the membership, and end their processes.

    A leader among them transfers its leadership first. Their data directories are kept in
    .cluster/nodes under another name. Refused if the remaining nodes would have no quorum. With
    --endpoints, NODES are names, and the processes run until you stop them. --timeout also limits
    the wait for a leader, and with --endpoints the whole command.

    Examples:
        bin/cluster remove n4
        bin/cluster remove down   # all nodes that are down
    """
    options = call.options
    with _reported(call, _begin(call, "remove", options.nodes)) as operation:
        operation.remove(options.nodes, by_name=options.by_name)
    if call.remote is not None:
        for name in operation.outcomes[0].removed:
            call.console.note(
                f"stop the process of {name} on its host, and delete its data directory"
            )


@command(
    NODES,
    _TIMEOUT,
)
def run_replace(call: CommandCall) -> None:
    """Re-create nodes whose data is damaged or lost.

    A node's directory is renamed; the node starts with an empty directory, copies the data from the
    other nodes, and then becomes a voter again. Several nodes are replaced one after the other. As
    many other nodes as make up a quorum must be running.

    Examples:
        bin/cluster replace n2
        bin/cluster replace down --timeout 10m
    """
    options = call.options
    beginning = _begin_here(call, "replace", options.nodes)
    with _reported(call, beginning) as operation:
        operation.replace(options.nodes, options.timeout)


@command(
    argument("size", type=number(1, NODES_MAX), metavar="N", help="number of nodes"),
    _TIMEOUT,
)
def run_scale(call: CommandCall) -> None:
    """Add or remove nodes until there are N, in one change of the membership.

    Nodes that are down are removed first, then the nodes with the highest numbers. The size is
    remembered over `down` and `up`, until you edit `nodes`.

    Examples:
        bin/cluster scale 5
        bin/cluster scale 3
        bin/cluster scale 1
    """
    options = call.options
    beginning = _begin_here(call, f"scale {options.size}")
    with _reported(call, beginning) as operation:
        operation.scale(options.size, options.timeout)


def _node_command(name: str, endpoint: str, others: list[str], *, secure: bool) -> str:
    """Return the command that starts a node which was admitted at this endpoint."""
    address = parse_address(endpoint)
    where = f"--listen {address}"
    if not is_ip_address(address.host):
        where = f"--listen 0.0.0.0:{address.port} --advertise {address}"
    command = f"raftcache node --data {name} --name {name} {where} --join {','.join(others)}"
    return f"{command} --keys keys" if secure else command


def _begin_here(
    call: CommandCall, verb: str, given_up: Sequence[str] = ()
) -> AbstractContextManager[LocalOperation]:
    timeout = call.options.timeout
    return begin(call.paths, verb, call.console.note, given_up=given_up, timeout=timeout)


@contextmanager
def _begin(call: CommandCall, verb: str, given_up: Sequence[str] = ()) -> Iterator[Operation]:
    """Begin an operation on the cluster of this command, on this host or on others."""
    if call.remote is None:
        with _begin_here(call, verb, given_up) as operation:
            yield operation
    else:
        from ...admin.remote.membership import RemoteOperation

        with time_limit(call.options.timeout):
            yield RemoteOperation(call.remote, call.console.note)


@contextmanager
def _reported(
    call: CommandCall, beginning: AbstractContextManager[_Operation]
) -> Iterator[_Operation]:
    """Report what an operation has changed."""
    began = time.monotonic()
    with beginning as operation, reporting_changes(lambda: _summary(operation.outcomes)):
        yield operation
        view = operation.view
    _report(call.console, operation, view, time.monotonic() - began)


def _report(console: Console, operation: Operation, view: ClusterView, seconds: float) -> None:
    if not operation.outcomes:
        console.say(f"nothing to do: the nodes are {', '.join(node.name for node in view.nodes)}")
    for outcome in operation.outcomes:
        _print_outcome(console, outcome)
    if operation.outcomes:
        voters = "1 node votes" if view.size == 1 else f"{view.size} nodes vote"
        leader = f"{view.leader} leads term {view.term}" if view.leader else "no node leads yet"
        console.say(
            f"\n{_summary(operation.outcomes)}: {voters} now, {view.quorum} must agree; "
            f"{leader}  ({seconds:.1f} s)"
        )
    console.document(
        changes=[msgspec.to_builtins(outcome) for outcome in operation.outcomes],
        before=operation.before,
        seconds=round(seconds, 3),
        **view_as_json(view),
    )


def _print_outcome(console: Console, outcome: Outcome) -> None:
    members = {member.id: member for member in outcome.members}
    rows = []
    for name in [*outcome.added, *outcome.removed, *outcome.replaced]:
        life = outcome.former.get(name)
        role = "learner" if name in outcome.learners else "voter"
        was = "-" if life is None or name in outcome.added else f"{role}, incarnation {life}"
        member = members.get(name)
        now = (
            f"(bold){member.role}, incarnation {member.incarnation}"
            if member is not None
            else "(dim)gone"
        )
        place = shown(member.client) if member is not None else "-"
        rows.append([name, was, now, place])
    console.table(["node", "was", "is", "clients"], rows, "llll")
    for name, path in sorted(outcome.kept.items(), key=lambda kept: natural_key(kept[0])):
        console.say(f"{name}'s old directory is kept; delete it when you no longer need it:")
        console.say(f"  {from_here(path)}")


def _summary(outcomes: list[Outcome]) -> str:
    changed = {
        done: [name for outcome in outcomes for name in getattr(outcome, done)]
        for done in ("added", "removed", "replaced")
    }
    return "; ".join(f"{done} {', '.join(names)}" for done, names in changed.items() if names)


@command(
    argument(
        "nodes", nargs="*", metavar="NODES", help=f"the next leader is one of these nodes: {HELP}"
    ),
    request_timeout(),
)
def run_transfer(call: CommandCall) -> None:
    """Transfer the leadership to another node, by default to the node with the most complete log.

    This takes a few milliseconds, and no write fails. Prints who led, who leads, and how long it
    took. The target must win its election within one election timeout. On slower disks or links,
    the election can take up to a minute, and any node may win it.

    Examples:
        bin/cluster transfer
        bin/cluster transfer n1
        bin/cluster transfer old-leader
    """
    console = call.console
    with _begin(call, "transfer") as operation:
        moved = operation.transfer(call.options.nodes)
    if not moved.changed and moved.term == moved.old_term:
        console.say(f"nothing to do: {moved.leader} leads term {moved.term} already")
    else:
        leader = console.paint(moved.leader, "bold")
        console.say(
            f"{moved.old_leader} led term {moved.old_term}; {leader} leads term {moved.term}, "
            f"{moved.after_ms:.0f} ms later"
        )
    document: dict[str, Any] = msgspec.to_builtins(moved)
    console.document(**document, changed=moved.changed)
