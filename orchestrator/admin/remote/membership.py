"""Admits and removes nodes whose processes run elsewhere, and transfers the leadership."""

import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from typing import Any

import msgspec

from ...errors import CheckFailed, NoQuorum, NoSuchNode, OrchestratorError, TryAgain, UsageError
from ..addresses import parse_address, shown
from ..cluster import ClusterInfo
from ..membership import transfer as transfers
from ..membership.admin_client import Members, change_members
from ..membership.outcome import MembershipResult, Outcome, parity_warning
from ..membership.transfer import Transfer
from ..observe.probe import Prober
from ..observe.view import ClusterView
from ..selectors import resolve, split_selectors
from .access import RemoteAccess
from .discovery import ANSWER_SECONDS

Notify = Callable[[str], None]


def add(cluster: RemoteAccess, name: str, client: str, notify: Notify) -> MembershipResult:
    """Admit a node, which becomes a voter when its process has joined and caught up.

    Raises:
        CheckFailed: a node with this name has another address.
        UsageError: the cluster refused the name or the address.
        TryAgain: it was not committed in time.
    """
    began = time.monotonic()
    state, before = cluster.load_with_quorum(), cluster.members()
    for member in before.of(name):
        if member.client != client:
            raise CheckFailed(
                f"{name} is a member already, at {shown(member.client)}",
                hint=f"bin/cluster remove {name}   first, if it is to move",
            )
    if before.of(name):
        return _result(cluster, [], before)
    _warn(len(before.members) + 1, notify)
    peer = parse_address(client).peer
    fields = {"op": "member_add", "id": name, "peer": peer, "client": client}
    members = change_members(cluster, state, fields)
    return _result(cluster, [_outcome(f"add {name}", before, members, began, added=[name])], before)


def remove(cluster: RemoteAccess, texts: Sequence[str], notify: Notify) -> MembershipResult:
    """Remove nodes by their names; a leader among them transfers its leadership first.

    Raises:
        NoSuchNode: there is no node with one of these names.
        UsageError: no voter would be left.
        TryAgain: it was not committed in time, for example because too few nodes would be left.
    """
    began = time.monotonic()
    state, before = cluster.load_with_quorum(), cluster.members()
    names = list(dict.fromkeys(name for text in texts for name in split_selectors(text)))
    if strangers := [name for name in names if not before.of(name)]:
        known = ", ".join(dict.fromkeys(member.id for member in before.members))
        raise NoSuchNode(f"no node is called {', '.join(strangers)}", hint=f"the nodes are {known}")
    left = {member.id for member in before.members} - {*names}
    if not left:
        raise UsageError("a cluster has at least one node: the last can't be removed")
    _warn(len(left), notify)
    with suppress(OrchestratorError):  # a leader that is removed steps down anyway
        _transfer_from(cluster, state, names)
    members = change_members(cluster, state, {"op": "member_change", "add": [], "remove": names})
    words = f"remove {','.join(names)}"
    return _result(cluster, [_outcome(words, before, members, began, removed=names)], before)


def transfer(cluster: RemoteAccess, texts: Sequence[str]) -> Transfer:
    """Transfer the leadership to one of these nodes, or to any.

    Raises:
        UsageError: none of the nodes can lead.
        TryAgain: the leader has not changed; no data is lost.
    """
    state = cluster.load_with_quorum()
    with closing(cluster.prober(state)) as prober:
        view = cluster.observe(state, prober)
        if view.leader is None:
            raise NoQuorum("there is no leader to transfer from", hint="bin/cluster status")
        if view.node(view.leader).status is None:
            raise TryAgain(
                f"{view.leader} leads, but can't be reached from this host; nothing was done"
            )
        if view.size == 1:
            raise UsageError("there is no other node that could lead")
        names = resolve(texts, view.candidates(state))
        if texts and not names:
            raise UsageError(f"no node matches {', '.join(texts)}", hint="bin/cluster status")
        target = transfers.choose_target(view, names)
        began = time.monotonic()
        moved = _transfer(cluster, state, prober, view, target)
        # The times in the status are those of another host's clock.
        after_ms = round((time.monotonic() - began) * 1_000, 1) if moved.after_ms else 0.0
        return msgspec.structs.replace(moved, after_ms=after_ms)


def _transfer(
    cluster: RemoteAccess, state: ClusterInfo, prober: Prober, view: ClusterView, to: str | None
) -> Transfer:
    return transfers.transfer_leadership(
        cluster, state, prober, view, to, ask_seconds=ANSWER_SECONDS
    )


def _transfer_from(cluster: RemoteAccess, state: ClusterInfo, leaving: Sequence[str]) -> None:
    with closing(cluster.prober(state)) as prober:
        view = cluster.observe(state, prober)
        staying = [
            node.name
            for node in view.nodes
            if node.state == "ready" and node.voter and node.name not in leaving
        ]
        if view.leader in leaving and staying:
            _transfer(cluster, state, prober, view, staying[0])


def _outcome(words: str, before: Members, after: Members, began: float, **changed: Any) -> Outcome:
    names: dict[str, list[str]] = {"added": [], "removed": [], **changed}
    return Outcome(
        words=words,
        **names,
        replaced=[],
        members=after.members,
        former={member.id: member.incarnation for member in before.members},
        learners=[member.id for member in before.members if member.role == "learner"],
        kept={},
        seconds=time.monotonic() - began,
    )


def _result(cluster: RemoteAccess, outcomes: list[Outcome], before: Members) -> MembershipResult:
    names = list(dict.fromkeys(member.id for member in before.members))
    return MembershipResult(outcomes=outcomes, before=names, view=_observe(cluster))


def _observe(cluster: RemoteAccess) -> ClusterView:
    state = cluster.load()
    with closing(cluster.prober(state)) as prober:
        return cluster.observe(state, prober)


def _warn(size: int, notify: Notify) -> None:
    if warning := parity_warning(size):
        notify(f"warning: {warning}")
