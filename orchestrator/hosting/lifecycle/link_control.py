"""Injects faults into the links between nodes: partition, isolate, link, heal.

The nodes apply the fault rules to their own messages, so this needs no root rights. A change is
planned first, which resolves the selectors, and then applied: each node gets all its rules in one
request. Both ends of a cut link drop its messages, so a node that can't be reached (dead or paused)
is still cut off by its peers.
"""

import random
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager

import msgspec

from raftcache.common.program import PROGRAM
from raftcache.monitoring.health.links import cuts_between, reachable_peers
from raftcache.protocol.fault_rules import CLIENTS, FaultRule, wrong_for_clients

from ...admin.cluster import endpoints
from ...admin.links import (
    LinkFault,
    LinkState,
    cuts_around,
    links_from_rules,
    parse_groups,
    parse_rules,
    rules_for,
)
from ...admin.observe.failover import WAIT_SECONDS, Failover, await_new_leader
from ...admin.observe.probe import Prober, Reply
from ...admin.observe.view import ASK_SECONDS, ClusterView
from ...admin.selectors import Candidates, resolve
from ...errors import BadConfiguration, CheckFailed, TryAgain, UsageError
from ...progress import polling
from ..access import observe, require_running
from ..folder.paths import Paths
from ..folder.state import ClusterState, update_state

REQUEST_SECONDS = 1.0
"""Time for a node to confirm new rules."""
_LOOK_SECONDS = 0.15
_POLL_SECONDS = 0.01


class LinkPlan(msgspec.Struct, frozen=True, kw_only=True):
    """A planned change to the links, with names instead of selectors."""

    cuts: frozenset[tuple[str, str]] = frozenset()
    faults: tuple[LinkFault, ...] = ()
    replaces_cuts: bool = False
    """Whether earlier cuts end, as with a partition."""
    groups: tuple[tuple[str, ...], ...] = ()
    """The groups of a partition."""
    isolated: tuple[str, ...] = ()
    """The isolated nodes."""

    def applied(self, links: LinkState) -> LinkState:
        """Return the links after the change."""
        kept = frozenset() if self.replaces_cuts else links.cuts
        return LinkState(kept | self.cuts, links.faults).with_faults(self.faults)

    def undone(self, links: LinkState) -> LinkState:
        """Return the links without the change; cuts that it has replaced don't come back."""
        rest = tuple(fault for fault in links.faults if fault not in self.faults)
        return LinkState(links.cuts - self.cuts, rest)


class LinkChange(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a change to the links, with its effect on the leadership."""

    failover: Failover
    """``nodes`` are those that can't exchange messages with a quorum."""
    links: LinkState
    nodes: list[str]
    groups: tuple[tuple[str, ...], ...]
    reachable: dict[str, list[str]]
    """For each running voter, the voters with which it can exchange messages, itself included."""
    unreached: dict[str, str]
    """Nodes that did not get their rules, with their states."""


class HealResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of `heal`."""

    removed: LinkState
    """The faults that were removed."""
    left: LinkState
    """The faults that are left."""
    view: ClusterView
    unreached: dict[str, str]
    """Nodes that did not get their rules, with their states; paused nodes keep their old rules."""
    ready: bool
    """Whether all running nodes have caught up with the leader."""
    seconds: float


class Network:
    """The links of a cluster, and the fault rules of its nodes; these can be set under the lock."""

    def __init__(
        self, view: ClusterView, state: ClusterState, prober: Prober, admin: Prober
    ) -> None:
        self.state = state
        self.prober = prober
        self.view = view
        state.saw_leader(view.leader, view.term)
        self.candidates = view.candidates(state)
        self.nodes = [node.name for node in self.view.nodes]
        self.alive = view.running
        self._admin = admin
        self.rules: dict[str, list[FaultRule]] = {}
        self.frames: Counter[str] = Counter()
        """Number of dropped, delayed, duplicated and reordered messages, summed over all nodes."""
        # A silent node may only be busy. A starting one has no rules yet, so it isn't asked.
        for name in [n.name for n in view.nodes if n.status is not None or n.state == "silent"]:
            reply = self._request(name, {"op": "fault_list"})
            if reply is not None:
                self.rules[name] = parse_rules(reply.get("rules"))
                self.frames.update(reply.get("frames", {}))

    @property
    def links(self) -> LinkState:
        """The present faults of all links."""
        return links_from_rules(self.rules).among([*self.nodes, CLIENTS])

    @property
    def unreached(self) -> dict[str, str]:
        """The nodes that can't get rules, with their states."""
        return {node.name: node.state for node in self.view.nodes if node.name not in self.rules}

    def impose(self, links: LinkState) -> None:
        """Send each reachable node its rules."""
        reached = list(self.rules)
        links = links.among([*self.nodes, CLIENTS])
        for name in reached:
            rules = rules_for(links, name, reached)
            if rules == self.rules[name]:
                continue
            plain = [msgspec.to_builtins(rule) for rule in rules]
            reply = self._request(name, {"op": "fault_set", "rules": plain})
            if reply is None:
                del self.rules[name]
            else:
                self.rules[name] = rules

    def _request(self, name: str, fields: Reply) -> Reply | None:
        reply = self._admin.ask([name], fields, REQUEST_SECONDS)[name]
        if reply is not None and not reply.get("ok"):
            message = str(reply.get("message", "no reason given"))
            if reply.get("error") == "forbidden":
                raise BadConfiguration(
                    message,
                    hint=f"write it into cluster.yaml, then:  {PROGRAM} down && {PROGRAM} up",
                )
            if fields["op"] == "fault_list":
                return None  # it has not joined the cluster yet, and has no links
            raise CheckFailed(f"{name} refuses: {message}")
        return reply


@contextmanager
def _open_network(
    paths: Paths, verb: str, *, seconds: float = ASK_SECONDS, needs_reply: bool = True
) -> Iterator[Network]:
    """Hold the lock, and read the rules of the nodes.

    Raises:
        BadConfiguration: cluster.yaml does not allow faults.
        TryAgain: no node answers, although ``needs_reply`` is set.
    """
    with update_state(paths, verb) as state:
        sockets = {name: paths.admin_endpoint(name) for name in endpoints(state)}
        with closing(Prober(endpoints(state))) as prober, closing(Prober(sockets)) as admin:
            view = observe(paths, state, prober, seconds)
            require_running(paths, view)
            network = Network(view, state, prober, admin)
            if needs_reply and not network.rules:
                raise TryAgain("no node answers; nothing was changed", hint=f"{PROGRAM} status")
            yield network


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
    return LinkPlan(cuts=cuts, replaces_cuts=True, groups=tuple(tuple(group) for group in groups))


def plan_isolation(
    candidates: Candidates,
    texts: Sequence[str],
    *,
    inward: bool = True,
    outward: bool = True,
    rng: random.Random | None = None,
) -> LinkPlan:
    """Plan to cut all links of nodes, or only one direction of them."""
    names = _chosen(candidates, texts, rng)
    cuts = cuts_around(names, candidates.names, inward=inward, outward=outward)
    if not cuts:
        raise UsageError("a cluster of one node has no links")
    return LinkPlan(cuts=cuts, isolated=tuple(names))


def plan_link(
    candidates: Candidates,
    ends: tuple[str, str],
    rule: FaultRule,
    *,
    one_way: bool = False,
    rng: random.Random | None = None,
) -> LinkPlan:
    """Plan to apply ``rule`` to the links between two sets of nodes, or nodes and `clients`."""
    first, second = (
        [CLIENTS]
        if text == "clients" and text not in candidates.names
        else _chosen(candidates, [text], rng)
        for text in ends
    )
    if CLIENTS in {*first, *second} and (complaint := wrong_for_clients(rule)):
        raise UsageError(complaint)
    pairs = {(a, b) for a in first for b in second if a != b}
    if not one_way:
        pairs |= {(b, a) for a, b in pairs}
    if not pairs:
        raise UsageError(
            "the two ends must be different nodes", hint=f"{PROGRAM} link n1 n2 --drop 0.1"
        )
    if rule.is_cut:
        return LinkPlan(cuts=frozenset(pairs))
    faults = [
        LinkFault(source, msgspec.structs.replace(rule, peer=target, direction="out"))
        for source, target in sorted(pairs)
    ]
    return LinkPlan(faults=tuple(faults))


def read_links(paths: Paths, verb: str) -> Network:
    """Return the present state of the cluster and its links.

    Raises:
        BadConfiguration: cluster.yaml does not allow faults.
        TryAgain: no node answers.
    """
    with _open_network(paths, verb) as network:
        return network


def apply_change(paths: Paths, change: LinkPlan, verb: str, *, wait: bool = True) -> LinkChange:
    """Apply a change; with ``wait``, wait for a new leader as `kill` does.

    Raises:
        BadConfiguration: cluster.yaml does not allow faults.
        TryAgain: no node answers.
    """
    with _open_network(paths, verb) as network:
        links = change.applied(network.links)
        began_ms = time.monotonic() * 1_000
        network.impose(links)
        view = network.view
        voters = [name for name in network.alive if view.node(name).voter]
        talk = reachable_peers(links.cuts, voters)
        able = [name for name in voters if len(talk[name]) >= view.quorum]
        failover = await_new_leader(
            network.state,
            network.prober,
            before=view,
            lost=[name for name in network.nodes if name not in able],
            began_ms=began_ms,
            wait=wait,
            links=links,
        )
        network.state.saw_leader(failover.leader, failover.term)
        return LinkChange(
            failover=failover,
            links=links,
            nodes=network.nodes,
            groups=change.groups,
            reachable=talk,
            unreached=network.unreached,
        )


def set_links(paths: Paths, links: LinkState, verb: str) -> float:
    """Replace the faults of all links; return when that began, on CLOCK_MONOTONIC.

    If no node answers, this does nothing, because rules end with the processes.
    """
    with _open_network(paths, verb, seconds=_LOOK_SECONDS, needs_reply=False) as network:
        began_ms = time.monotonic() * 1_000
        network.impose(links)
        return began_ms


def undo(paths: Paths, change: LinkPlan, verb: str) -> HealResult:
    """Undo a change; later changes stay."""
    return _remove_faults(paths, verb, lambda network: change.undone(network.links), wait=True)


def heal(paths: Paths, texts: Sequence[str] = (), *, wait: bool = True) -> HealResult:
    """Remove the faults of all links, or of the links of some nodes.

    With ``wait``, this waits for a short time until all running nodes have caught up.

    Raises:
        UsageError: there are no such nodes.
        BadConfiguration: cluster.yaml does not allow faults, so there are none.
    """

    def healed(network: Network) -> LinkState:
        if not texts:
            return LinkState()
        return network.links.without(_chosen(network.candidates, texts, None))

    return _remove_faults(paths, "heal", healed, wait=wait)


def _remove_faults(
    paths: Paths, verb: str, change: Callable[[Network], LinkState], *, wait: bool
) -> HealResult:
    began = time.monotonic()
    with _open_network(paths, verb) as network:
        before = network.links
        after = change(network)
        view = network.view
        network.impose(after)
        if before and wait:  # until all have caught up, or that takes unusually long
            for _ in polling(WAIT_SECONDS * network.state.slowness, _POLL_SECONDS):
                view = observe(paths, network.state, network.prober, _LOOK_SECONDS)
                if _have_caught_up(view, network.alive):
                    break
    return HealResult(
        removed=LinkState(
            before.cuts - after.cuts,
            tuple(fault for fault in before.faults if fault not in after.faults),
        ),
        left=after,
        view=view,
        unreached=network.unreached,
        ready=_have_caught_up(view, network.alive),
        seconds=time.monotonic() - began,
    )


def _have_caught_up(view: ClusterView, names: list[str]) -> bool:
    """Return whether these nodes have caught up with a leader."""
    return view.leader is not None and all(view.node(name).state == "ready" for name in names)


def _chosen(candidates: Candidates, texts: Sequence[str], rng: random.Random | None) -> list[str]:
    names = resolve(texts, candidates, rng)
    if not names:
        raise UsageError(f"no node is {', '.join(texts)} now", hint=f"{PROGRAM} status")
    return names
