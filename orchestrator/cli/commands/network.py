"""`partition`, `isolate`, `link`, `disk`, `heal` and `faults`: faults of links and disks."""

import re
import shlex
from collections.abc import Iterator
from contextlib import contextmanager

from msgspec.structs import replace

from raftcache.common.text.names import join_names
from raftcache.common.text.program import PROGRAM
from raftcache.monitoring.health.links import describe_groups
from raftcache.protocol.fault_rules import (
    BANDWIDTH_MAX,
    DELAY_MS_MAX,
    DiskRule,
    FaultRule,
    kind_named,
)

from ...admin.faults import new_fault_id
from ...admin.links import as_json, describe_faults, describe_links
from ...admin.selectors import HELP
from ...errors import UsageError
from ...hosting.folder.state import load_existing
from ...hosting.lifecycle import disk_control
from ...hosting.lifecycle import link_control as control
from ...hosting.lifecycle.link_control import HealResult, LinkChange, LinkPlan
from ...units import parse_size_bytes
from ..command import CommandCall, argument, command, exclusive, switch, to_seconds
from ..console import Console
from .process import (
    DURATION,
    NO_WAIT,
    NODES,
    after_slow_election,
    document_failover,
    undone_after,
    warn,
    who_leads,
)

_RULE_FIELDS = ("types", "drop", "delay_ms", "jitter_ms", "duplicate", "reorder", "bandwidth")


def probability(text: str) -> float:
    """Parse a number from 0 to 1, or a percentage."""
    found = re.fullmatch(r"([0-9]{1,3}(?:\.[0-9]{1,9})?|\.[0-9]{1,9}) ?(%?)", text, re.ASCII)
    value = float(found[1]) / (100 if found[2] else 1) if found else 2.0
    if value > 1:
        raise ValueError(f"'{text}' is not a probability; use 0 to 1, or 10%")
    return value


def _delay_ms(text: str) -> float:
    milliseconds = to_seconds(text) * 1_000
    if milliseconds > DELAY_MS_MAX:
        raise ValueError(f"{text} is not allowed; use up to 1m")
    return milliseconds


def _bandwidth(text: str) -> int:
    size = parse_size_bytes(text.removesuffix("/s"))
    if not 1 <= size <= BANDWIDTH_MAX:
        raise ValueError(f"{text} is not allowed; use 1B to 900GiB a second")
    return size


def _kinds(text: str) -> tuple[str, ...]:
    return tuple(kind_named(part) for part in text.split(","))


@command(
    argument("groups", nargs="+", metavar="'GROUP|GROUP'", help=f"each group: {HELP}"),
    DURATION,
    NO_WAIT,
)
def run_partition(call: CommandCall) -> None:
    """Cut all links between groups of nodes; links that were cut before are restored.

    A node in no group keeps its links: with 'n1|n3', n2 reaches both. Unlike `followers`, `all` as
    the last group includes nodes that are down. A node that is added later joins the largest group,
    unless some node is in no group. Prints who leads afterwards. When the time of --for is over,
    the earlier cuts are in force again.

    Examples:
        bin/cluster partition 'leader|followers'
        bin/cluster partition 'n1,n2|n3,n4|n5' --for 10s
        bin/cluster partition 'n1|n3'            # only n2 reaches both
        bin/cluster partition leader followers   # without quotes
    """
    seen = control.read_links(call.paths, call.options.groups)
    plan = control.plan_partition(seen.candidates, call.options.groups)
    _inject(call, plan)


@command(
    NODES,
    exclusive(
        switch("--in", dest="only_in", help="cut only incoming messages"),
        switch("--out", dest="only_out", help="cut only outgoing messages"),
    ),
    DURATION,
    NO_WAIT,
)
def run_isolate(call: CommandCall) -> None:
    """Cut the links between each of these nodes and all other nodes.

    Their processes keep running, and clients still reach them. They are also cut off from nodes
    that are added later.

    Examples:
        bin/cluster isolate leader --for 3s
        bin/cluster isolate leader --in   # it sends, but receives nothing
        bin/cluster isolate one-follower --out
    """
    options = call.options
    seen = control.read_links(call.paths, options.nodes)
    plan = control.plan_isolation(
        seen.candidates,
        options.nodes,
        inward=not options.only_out,
        outward=not options.only_in,
    )
    _inject(call, plan)


@command(
    argument("ends", nargs="*", metavar="NODES NODES", help=f"both ends of the links: {HELP}"),
    argument(
        "--drop",
        type=probability,
        metavar="0.1",
        help="fraction of messages to drop; 1 cuts the link",
    ),
    argument(
        "--delay", dest="delay_ms", type=_delay_ms, metavar="20ms", help="delay of each message"
    ),
    argument(
        "--jitter",
        dest="jitter_ms",
        type=_delay_ms,
        metavar="5ms",
        help="random variation of the delay",
    ),
    argument(
        "--duplicate", type=probability, metavar="0.1", help="fraction of messages to send twice"
    ),
    argument(
        "--reorder",
        type=probability,
        metavar="0.1",
        help="fraction of messages to deliver out of order",
    ),
    argument("--bandwidth", type=_bandwidth, metavar="1MiB", help="maximum bytes per second"),
    argument(
        "--type", dest="types", type=_kinds, metavar="KIND,...", help="only messages of these types"
    ),
    switch("--one-way", help="only from the first node to the second"),
    DURATION,
    NO_WAIT,
)
def run_link(call: CommandCall) -> None:
    """Drop, delay, duplicate, reorder or slow down the messages between nodes.

    This applies to both directions, unless --one-way is given. For the same link, a later command
    replaces the earlier fault, with --for only for that time. With --type, other messages keep
    their earlier fault, unless that was a cut. Without arguments, list all faults. KIND is a
    message type such as AppendEntries or RequestVote; the error for an unknown type lists all
    types. `all` includes nodes that are added later. One end can be `clients`: then requests and
    replies are lost, delayed or slowed down.

    Examples:
        bin/cluster link n1 n2 --drop 0.1
        bin/cluster link leader followers --delay 20ms --jitter 5ms --for 30s
        bin/cluster link all all --drop 5% --duplicate 5% --reorder 5%
        bin/cluster link n1 n2 --one-way --drop 1 --type AppendEntries
        bin/cluster link leader clients --one-way --drop 10%   # replies are lost
    """
    options = call.options
    given = {name: it for name in _RULE_FIELDS if (it := getattr(options, name)) is not None}
    rule = FaultRule(peer="", direction="out", **given)
    if not options.ends and rule.does_nothing:
        run_faults.run(call)
        return
    if len(options.ends) != 2:
        raise UsageError(
            f"a link has two ends; {len(options.ends)} named here",
            hint=f"{PROGRAM} link n1 n2 --drop 0.1\n{PROGRAM} link leader followers --delay 9ms",
        )
    if rule.does_nothing:
        raise UsageError(
            "which fault? --drop, --delay, --jitter, --duplicate, --reorder or\n"
            "--bandwidth; `heal` removes faults",
            hint=f"{PROGRAM} link {shlex.join(options.ends)} --drop 0.1",
        )
    seen = control.read_links(call.paths, options.ends)
    plan = control.plan_link(seen.candidates, options.ends, rule, one_way=options.one_way)
    _inject(call, plan)


@command(
    NODES,
    argument(
        "--delay", dest="delay_ms", type=_delay_ms, metavar="200ms", help="delay of each sync"
    ),
    switch("--full", help="behave as if the disk had no free space"),
    DURATION,
    switch("--no-wait", help="do not wait until the nodes have measured their space"),
)
def run_disk(call: CommandCall) -> None:
    """Make the disks of nodes slow or full, without damaging data or filling the real disk.

    A node notices a delay only when it writes. With --full, the command waits until the nodes have
    measured their space; they can still use what their logs have reserved. For the same node, a
    later command replaces the earlier fault, with --for only for that time. Nodes that are added
    later have healthy disks.

    Examples:
        bin/cluster disk leader --delay 200ms
        bin/cluster disk all --full --for 10s
    """
    options, console = call.options, call.console
    rule = DiskRule(delay_ms=options.delay_ms or 0, full=options.full)
    with _new_fault(call) as fault_id:
        changed = disk_control.inject(
            call.paths, options.nodes, rule, wait=not options.no_wait, fault_id=fault_id
        )
        for line in changed.faults.describe():
            console.say(line)
        _report_unreached(console, changed.unreached)
        if rule.full:
            console.say("  a full leader refuses new data")
            console.say("  a full follower can still use the space that its log has reserved")
        for warning in disk_control.warn_of_delays([rule], load_existing(call.paths).durability):
            console.note(f"warning: {warning}")
    document_failover(
        console,
        changed.failover,
        disks=changed.faults.disk_maps(),
        unreached=changed.unreached,
        **({} if options.duration is None else {"for_s": options.duration}),
    )


@contextmanager
def _new_fault(call: CommandCall) -> Iterator[str]:
    """Yield the id of the fault that the block injects; with ``--for``, remove it afterwards."""
    console = call.console
    duration = call.options.duration
    fault_id = "" if duration is None else new_fault_id()
    was_injected = False

    def undo() -> None:
        healed = control.undo(call.paths, fault_id)
        if was_injected or healed.has_ended_faults:
            _report_healed(console, healed, "another command has healed or replaced the fault")

    with undone_after(duration, undo):
        yield fault_id
        was_injected = True
        if duration is None:
            console.say(f"  {PROGRAM} heal   removes all faults of links and disks")


def _inject(call: CommandCall, plan: LinkPlan) -> None:
    """Inject a fault of links, and report its effect."""
    console = call.console
    duration = call.options.duration
    with _new_fault(call) as fault_id:
        changed = control.inject(call.paths, plan, wait=not call.options.no_wait, fault_id=fault_id)
        changed = replace(changed, failover=after_slow_election(call, changed.failover))
        _report(console, changed)
    document_failover(
        console,
        changed.failover,
        **as_json(changed.links),
        unreached=changed.unreached,
        **({} if duration is None else {"for_s": duration}),
    )


def _report_unreached(console: Console, unreached: dict[str, str]) -> None:
    for name, state in unreached.items():
        console.say(f"  {name} is {state}: it applies the fault as soon as it runs")


def _report(console: Console, changed: LinkChange) -> None:
    failover = changed.failover
    led = failover.old_leader
    if changed.groups:
        lines = [describe_groups(changed.groups, changed.nodes)]
        lines += describe_faults(changed.links)
    else:
        lines = describe_links(changed.links, changed.nodes)
    for line in lines:
        console.say(line)
    if led is not None and led in failover.nodes:
        console.say(f"  {led} led term {failover.old_term}")
    _report_unreached(console, changed.unreached)
    if failover.has_quorum:
        for line in who_leads(console, failover, "heal"):
            console.say(f"  {line}")
        apart = [name for name in failover.nodes if name in changed.reachable]
        if apart:
            have = "has" if len(apart) == 1 else "have"
            console.say(f"  {', '.join(apart)} {have} no quorum: writes and reads there wait")
    else:
        quorum = console.paint("no quorum", "red")
        console.say(
            f"  {quorum}: writes will wait (no {failover.quorum} of the {failover.size} nodes "
            "reach each other)"
        )


@command(
    argument("nodes", nargs="*", metavar="NODES", help=f"only the faults of these nodes: {HELP}"),
    switch("--no-wait", help="do not wait until all nodes have caught up"),
)
def run_heal(call: CommandCall) -> None:
    """Remove the faults of links and disks, of all nodes or of some.

    This waits until the running nodes have noticed their free space, and have caught up. If too few
    nodes run for a majority, or the remaining faults keep a node from the leader, a warning names
    the command that helps.

    Examples:
        bin/cluster heal
        bin/cluster heal old-leader
    """
    healed = control.heal(call.paths, call.options.nodes, wait=not call.options.no_wait)
    warnings = _report_healed(call.console, healed, "there is no such fault")
    before, disks = healed.change.before.disk_maps(), healed.change.after.disk_maps()
    mended_disks = {name: rule for name, rule in before.items() if name not in disks}
    call.console.document(
        mended={**as_json(healed.removed), "disks": mended_disks},
        disks=disks,
        **as_json(healed.left),
        leader=healed.view.leader,
        term=healed.view.term,
        ready=healed.ready,
        seconds=round(healed.seconds, 3),
        warnings=warnings,
    )


def _report_healed(console: Console, healed: HealResult, why_nothing: str) -> list[str]:
    """Print the remaining faults and who leads; return the warnings for the document."""
    if not healed.has_ended_faults:
        console.say(f"nothing to do: {why_nothing}")
        return []
    if remaining := healed.change.after.describe():
        console.say("healed; remaining faults:")
        for line in remaining:
            console.say(f"  {line}")
    else:
        console.say("healed: no link has a fault, nor has any disk")
    if healed.obstacle is not None:
        return warn(console, healed.obstacle)
    leader, term = healed.view.leader, healed.view.term
    if leader is None:
        console.say(f"  there is no leader yet:  {PROGRAM} wait --for leader")
    elif healed.ready:
        others = [node.name for node in healed.view.nodes if node.state != "ready"]
        who = f"all but {join_names(others)}" if others else "all"
        console.say(
            f"  {leader} leads term {term}, and {who} have caught up  ({healed.seconds:.1f} s)"
        )
    else:
        console.say(f"  {leader} leads term {term}; not all have caught up:  {PROGRAM} status")
    return []


@command()
def run_faults(call: CommandCall) -> None:
    """List the faults of links and disks, and how many messages they have affected.

    Examples:
        bin/cluster faults
        bin/cluster faults --json
    """
    seen = control.read_links(call.paths)
    console = call.console
    lines = seen.faults.describe()
    for line in lines or ["no link has a fault"]:
        console.say(line)
    if seen.links:
        told = ", ".join(f"{count:,} {what}" for what, count in seen.frames.items() if count)
        console.say(f"  messages affected since the nodes started: {told or 'none'}")
    if lines:
        console.say(f"  {PROGRAM} heal   removes all faults of links and disks")
    console.document(
        **as_json(seen.links),
        disks=seen.faults.disk_maps(),
        frames=seen.frames,
        unreached=seen.unreached,
    )
