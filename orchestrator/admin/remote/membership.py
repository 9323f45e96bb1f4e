"""Admits and removes nodes whose processes run elsewhere, and transfers the leadership."""

import time
from collections.abc import Callable, Sequence
from contextlib import closing
from typing import Any

from ...errors import CheckFailed, NoSuchNode, UsageError
from ..addresses import parse_address, shown
from ..cluster import ClusterInfo
from ..membership import transfer as transfers
from ..membership.admin_client import Members, change_members
from ..membership.outcome import MembershipResult, Outcome, parity_warning
from ..membership.transfer import Transfer
from ..observe.view import ClusterView
from ..selectors import split_selectors
from .access import RemoteAccess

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
    transfers.transfer_from(cluster, state, names)
    members = change_members(cluster, state, {"op": "member_change", "add": [], "remove": names})
    words = f"remove {','.join(names)}"
    return _result(cluster, [_outcome(words, before, members, began, removed=names)], before)


def transfer(cluster: RemoteAccess, texts: Sequence[str]) -> Transfer:
    """Transfer the leadership to one of these nodes, or to any."""
    state = cluster.load_with_quorum()
    return transfers.transfer(cluster, state, _observe(cluster, state), texts)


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
    return MembershipResult(outcomes=outcomes, before=names, view=_observe(cluster, cluster.load()))


def _observe(cluster: RemoteAccess, state: ClusterInfo) -> ClusterView:
    with closing(cluster.prober(state)) as prober:
        return cluster.observe(state, prober)


def _warn(size: int, notify: Notify) -> None:
    if warning := parity_warning(size):
        notify(f"warning: {warning}")
