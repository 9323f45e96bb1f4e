"""Adds and removes the nodes of any cluster, and transfers its leadership.

``remote.membership`` adapts this to nodes that are started elsewhere, and
``hosting.membership.commands`` to a cluster whose processes this host controls.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import cached_property
from typing import NamedTuple

from raftcache.common.text.program import PROGRAM

from ...errors import CheckFailed, NoSuchNode, TryAgain, UsageError
from ..access import ClusterAccess
from ..cluster import ClusterInfo, MembershipChange, NodeRecord
from ..observe.view import ClusterView
from ..selectors import split_selectors
from .change import ChangeExecutor, Outcome
from .transfer import Transfer, choose_target, leader_and_term, transfer_leadership

Notify = Callable[[str], None]


class NewNode(NamedTuple):
    """What the user has chosen for a new node. A cluster of this host chooses the rest."""

    name: str
    client: str = ""
    """The endpoint for clients of a node that is started elsewhere."""
    peer_port: int | None = None


class Operation(ABC):
    """The changes that one command makes; ``before`` names the nodes at its start."""

    def __init__(
        self, cluster: ClusterAccess, state: ClusterInfo, before: list[str], notify: Notify
    ) -> None:
        self.cluster = cluster
        self.state = state
        self.before = before
        self.notify = notify
        self.outcomes: list[Outcome] = []
        """What has been changed; empty if there was nothing to do."""

    @cached_property
    def view(self) -> ClusterView:
        """The state of the nodes after the last change."""
        return self.observe()

    def add(self, node: NewNode, seconds: float | None = None) -> None:
        """Add a node, unless it is a member at the given address.

        Raises:
            CheckFailed: a node with this name has another address.
            OrchestratorError: the node can't be added, or was not in time.
        """
        if node.name not in self.before:
            self.carry_out(*self._plan_addition(node), seconds=seconds)
        elif conflict := self._address_conflict(node):
            hint = f"{PROGRAM} remove {node.name}   first, if it is to move"
            raise CheckFailed(conflict, hint=hint)

    def remove(self, texts: Sequence[str], *, by_name: bool = False) -> None:
        """Remove nodes in one change; a leader among them transfers its leadership first.

        With ``by_name``, and on other hosts, selectors other than names are not allowed.

        Raises:
            NoSuchNode: there is no node with one of these names.
            UsageError: no node would be left.
            OrchestratorError: the nodes can't be removed, or were not in time.
        """
        names = names_in(texts)
        is_remote = self.cluster.is_remote
        strangers = [name for name in names if name not in self.before]
        if strangers and (by_name or is_remote):
            hint = f"the nodes are {', '.join(self.before)}" if is_remote else ""
            raise NoSuchNode(f"no node is called {', '.join(strangers)}", hint=hint)
        if not is_remote:
            names = self.view.select(self.state, texts)
        if len(names) == len(self.before):
            raise UsageError(
                "a cluster has at least one node: the last node can't be removed",
                hint=f"{PROGRAM} down   stops the cluster",
            )
        self.carry_out(self._plan_removal(names, f"remove {','.join(names)}"))

    def transfer(self, texts: Sequence[str] = ()) -> Transfer:
        """Transfer the leadership to one of these nodes, or to any.

        Raises:
            NoQuorum: there is no leader.
            UsageError: none of the nodes can lead.
            TryAgain: the leader has not changed; no data is lost.
        """
        view = self.view
        leader, _ = leader_and_term(view)
        if view.node(leader).status is None:
            raise TryAgain(
                f"{leader} leads, but can't be reached from this host", nothing_was="done"
            )
        if view.size == 1:
            raise UsageError("there is no other node that could lead", hint=f"{PROGRAM} add")
        target = choose_target(view, view.select(self.state, texts) if texts else [])
        if target != leader and view.is_stalled([target] if target else []):
            self.notify(view.describe_faults())
        with closing(self.cluster.prober(self.state)) as prober:
            return transfer_leadership(
                self.cluster, self.state, prober, view, target, notify=self.notify
            )

    def carry_out(
        self,
        change: MembershipChange,
        records: Sequence[NodeRecord] = (),
        *,
        seconds: float | None = None,
    ) -> None:
        """Carry out a planned change, and warn if it results in an even number of nodes."""
        executor = self.executor()
        size = len(self.before) + len(change.added) - len(change.removed)
        if size != len(self.before) and size % 2 == 0:
            self.notify(
                f"warning: {size} nodes tolerate no more failures than {size - 1}; an odd number "
                "is better"
            )
        self.outcomes.append(executor.begin(change, records, seconds=seconds))
        self.view = self.observe()

    @abstractmethod
    def observe(self) -> ClusterView:
        """Return the present state of the nodes."""

    @abstractmethod
    def executor(self) -> ChangeExecutor:
        """Return the executor for one change."""

    @abstractmethod
    def _address_conflict(self, node: NewNode) -> str:
        """Describe the other address of the member with this name; empty if it is the same."""

    @abstractmethod
    def _plan_addition(self, node: NewNode) -> tuple[MembershipChange, list[NodeRecord]]:
        """Return the change that adds a node, and its record."""

    def _plan_removal(self, names: list[str], words: str) -> MembershipChange:
        return MembershipChange(words=words, removed=names)


def names_in(texts: Sequence[str]) -> list[str]:
    """Return the items of lists such as ``n1,n2``, each once."""
    return list(dict.fromkeys(name for text in texts for name in split_selectors(text)))
