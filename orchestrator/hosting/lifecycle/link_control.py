"""Injects faults into the links between nodes: partition, isolate, link, heal.

The nodes apply the fault rules to their own messages, so this needs no root rights. A fault is
planned first, which resolves the selectors, and then added to the list of faults. To end faults
needs no lock of the cluster, so it also works while another command waits for the links.
"""

import random
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import closing

import msgspec

from raftcache.common.text.program import PROGRAM
from raftcache.monitoring.health.diagnosis import Obstacle
from raftcache.monitoring.health.links import cuts_between, reachable_peers
from raftcache.protocol.fault_rules import CLIENTS, FaultRule, wrong_for_clients

from ...admin.access import require_supported_nodes
from ...admin.faults import NEW_NODES, DiskFault, FaultList, LinkFault
from ...admin.links import LinkState, cuts_around, parse_groups
from ...admin.observe.election_wait import LeaderWait
from ...admin.observe.failover import WAIT_SECONDS, Failover, await_new_leader
from ...admin.observe.probe import Reply
from ...admin.observe.view import ClusterView
from ...admin.selectors import Candidates, resolve, split_selectors
from ...errors import TryAgain, UsageError
from ..access import LocalAccess, observe, prober_of, require_running
from ..folder.fault_file import FaultFile, update_faults
from ..folder.paths import Paths
from ..folder.state import load_existing, update_state
from ..selection import observe_for_selectors
from .link_rules import RuleChange, await_measured, change_rules, read_rules


class LinkPlan(msgspec.Struct, frozen=True):
    """A planned fault of links, with names instead of selectors."""

    fault: LinkFault
    groups: tuple[tuple[str, ...], ...] = ()
    """The groups of a partition."""
    isolated: tuple[str, ...] = ()
    """The isolated nodes."""


class LinkChange(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a change to the links, with its effect on the leadership."""

    failover: Failover
    """``failover.nodes`` can't exchange messages with a quorum."""
    links: LinkState
    nodes: list[str]
    groups: tuple[tuple[str, ...], ...]
    reachable: dict[str, list[str]]
    """For each running voter, the voters with which it can exchange messages, itself included."""
    unreached: dict[str, str]
    """Nodes that have not confirmed their rules, with their states."""


class HealResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of `heal`, or of the end of one fault."""

    has_ended_faults: bool
    """Whether there was a fault to end. Other faults may demand the same of the links."""
    removed: LinkState
    """The effects that have ended."""
    left: LinkState
    """The effects of the faults that are left."""
    change: RuleChange
    view: ClusterView
    ready: bool
    """Whether all running nodes have caught up with the leader."""
    obstacle: Obstacle | None
    """Why the nodes can't catch up, until another command is given."""
    seconds: float


class Network(msgspec.Struct, frozen=True, kw_only=True):
    """The present state of a cluster and its links."""

    view: ClusterView
    candidates: Candidates
    faults: FaultList
    links: LinkState
    replies: dict[str, Reply]
    """The reply of each running node to ``fault_list``."""
    frames: Counter[str]
    """Number of dropped, delayed, duplicated and reordered messages, summed over all nodes."""
    unreached: dict[str, str]
    """Nodes that have not reported their rules, with their states."""


def plan_partition(
    candidates: Candidates, texts: Sequence[str], rng: random.Random | None = None
) -> LinkPlan:
    """Plan a partition into groups such as `n1|n2,n3`; a node in no group keeps all its links.

    Raises:
        UsageError: there are fewer than two groups, or no such nodes.
    """
    groups = parse_groups(texts, candidates, rng)
    cuts = cuts_between(groups)
    if not cuts:
        raise UsageError("these groups have the same nodes, so no link would be cut")
    return LinkPlan(LinkFault(action="partition", pairs=cuts), groups=tuple(map(tuple, groups)))


def plan_isolation(
    candidates: Candidates,
    texts: Sequence[str],
    *,
    inward: bool = True,
    outward: bool = True,
    rng: random.Random | None = None,
) -> LinkPlan:
    """Plan to cut all links of nodes, or only one direction of them, also to future nodes."""
    names = _chosen(candidates, texts, rng)
    if len(candidates.names) == 1:
        raise UsageError("a cluster of one node has no links")
    cuts = cuts_around(names, [*candidates.names, NEW_NODES], inward=inward, outward=outward)
    return LinkPlan(LinkFault(action="isolate", pairs=cuts), isolated=tuple(names))


def plan_link(
    candidates: Candidates,
    ends: tuple[str, str],
    rule: FaultRule,
    *,
    one_way: bool = False,
    rng: random.Random | None = None,
) -> LinkPlan:
    """Plan to apply ``rule`` to the links between two sets of nodes, or nodes and `clients`."""
    first, second = (_end_of_link(candidates, text, rng) for text in ends)
    if CLIENTS in {*first, *second} and (complaint := wrong_for_clients(rule)):
        raise UsageError(complaint)
    pairs = {(a, b) for a in first for b in second if a != b or a == NEW_NODES}
    if not one_way:
        pairs |= {(b, a) for a, b in pairs}
    effect = msgspec.structs.replace(rule, peer="", direction="out")
    fault = LinkFault(action="link", pairs=frozenset(pairs), rule=effect)
    if not fault.present_pairs:
        raise UsageError(
            "the two ends must be different nodes", hint=f"{PROGRAM} link n1 n2 --drop 0.1"
        )
    return LinkPlan(fault)


def _end_of_link(candidates: Candidates, text: str, rng: random.Random | None) -> list[str]:
    """Resolve one end of a link; `all` includes the nodes that are added later."""
    if text == "clients" and text not in candidates.names:
        return [CLIENTS]
    names = _chosen(candidates, [text], rng)
    return [*names, NEW_NODES] if "all" in split_selectors(text) else names


def read_links(paths: Paths, selectors: Sequence[str] = ()) -> Network:
    """Return the state of the cluster and its links, with the leader if ``selectors`` need it.

    Raises:
        BadConfiguration: cluster.yaml does not allow faults, or a node is too old.
    """
    state = load_existing(paths)
    view = observe_for_selectors(paths, state, selectors)
    require_running(paths, view)
    require_supported_nodes(LocalAccess(paths), view)
    faults, replies = read_rules(paths)
    frames: Counter[str] = Counter()
    for reply in replies.values():
        frames.update(reply.get("frames", {}))
    return Network(
        view=view,
        candidates=view.candidates(state),
        faults=faults,
        links=faults.link_state(),
        replies=replies,
        frames=frames,
        unreached={node.name: node.state for node in view.nodes if node.name not in replies},
    )


def list_faults(paths: Paths) -> list[str]:
    """Describe the faults of links and disks, a line for each."""
    return read_links(paths).faults.describe()


def inject(paths: Paths, plan: LinkPlan, *, wait: bool = True, fault_id: str = "") -> LinkChange:
    """Inject a fault; with ``wait``, wait for a new leader as `kill` does.

    With a ``fault_id``, :func:`undo` can end the fault.

    Raises:
        BadConfiguration: cluster.yaml does not allow faults.
        TryAgain: no node answers.
    """
    fault = msgspec.structs.replace(plan.fault, id=fault_id)
    with update_state(paths, fault.action) as state, closing(prober_of(paths, state)) as prober:
        network = read_links(paths)
        view = network.view
        if len(network.unreached) == len(view.nodes):
            raise TryAgain("no node answers", nothing_was="changed", hint=f"{PROGRAM} status")
        state.saw_leader(view.leader, view.term)
        change = change_rules(paths, lambda faults: faults.with_link_fault(fault))
        links = change.after.link_state()
        talk = reachable_peers(links.cuts, [name for name in view.running if view.node(name).voter])
        nodes = network.candidates.names
        failover = await_new_leader(
            state,
            prober,
            before=view,
            lost=[name for name in nodes if len(talk.get(name, ())) < view.quorum],
            began_ms=min(change.confirmed_among(fault.nodes_with_rules), default=change.at_ms),
            wait=wait,
            links=links,
        )
        state.saw_leader(failover.leader, failover.term)
    return LinkChange(
        failover=failover,
        links=links,
        nodes=nodes,
        groups=plan.groups,
        reachable=talk,
        unreached={
            node.name: node.state for node in view.nodes if node.name not in change.confirmed_ms
        },
    )


def undo(paths: Paths, fault_id: str) -> HealResult:
    """End one fault. The links and disks are then as the other faults demand."""
    began = time.monotonic()
    change = change_rules(paths, lambda faults: faults.without(fault_id))
    return _await_recovery(paths, change, began, wait=True)


def heal(paths: Paths, texts: Sequence[str] = (), *, wait: bool = True) -> HealResult:
    """Remove the faults of links and disks, of all nodes or of some.

    With ``wait``, this waits for a short time until all running nodes have caught up.

    Raises:
        UsageError: there are no such nodes.
        BadConfiguration: cluster.yaml does not allow faults, so there are none.
    """
    began = time.monotonic()
    disks = _heal_named_disks(paths, texts)
    names = _chosen(read_links(paths, texts).candidates, texts or ["all"], None)
    change = change_rules(paths, lambda faults: faults.healed(names))
    if disks:
        change = change._replace(before=msgspec.structs.replace(change.before, disks=disks))
    return _await_recovery(paths, change, began, wait=wait)


def _heal_named_disks(paths: Paths, texts: Sequence[str]) -> tuple[DiskFault, ...]:
    """Heal disks before any node is asked, because a node with a stalled disk may not answer.

    Selectors such as ``leader`` need the answers. Returns all the previous faults of disks.
    """
    if not FaultFile(paths).faults.disks:
        return ()
    names = {name for text in texts or ["all"] for name in split_selectors(text)}
    with update_faults(paths) as file:
        before = file.faults
        if names <= {"all", *before.nodes}:
            healed = before.healed(before.nodes if "all" in names else names)
            file.save(msgspec.structs.replace(before, disks=healed.disks))
    return before.disks


def _await_recovery(paths: Paths, change: RuleChange, began: float, *, wait: bool) -> HealResult:
    """With ``wait``, wait until the nodes have caught up, as far as they can in the usual time."""
    if wait:
        await_measured(paths, change)
    state = load_existing(paths)
    has_ended_faults = change.after != change.before
    seconds = WAIT_SECONDS * state.slowness if wait and has_ended_faults else 0.0
    with closing(prober_of(paths, state)) as prober:
        for view in LeaderWait(seconds).views(lambda: observe(paths, state, prober)):
            require_running(paths, view)
            late = [name for name in view.running if view.node(name).state != "ready"]
            is_settled = view.leader is not None and late == view.diagnose().cut_off(late)
            if is_settled or view.obstacle():
                break
    obstacle = view.obstacle(view.running)
    before, after = change.before.link_state(), change.after.link_state()
    return HealResult(
        has_ended_faults=has_ended_faults,
        removed=LinkState(
            before.cuts - after.cuts,
            tuple(fault for fault in before.faults if fault not in after.faults),
        ),
        left=after,
        change=change,
        view=view,
        ready=is_settled and obstacle is None,
        obstacle=obstacle,
        seconds=time.monotonic() - began,
    )


def _chosen(candidates: Candidates, texts: Sequence[str], rng: random.Random | None) -> list[str]:
    names = resolve(texts, candidates, rng)
    if not names:
        raise UsageError(f"no node is {', '.join(texts)} now", hint=f"{PROGRAM} status")
    return names
