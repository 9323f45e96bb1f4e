"""Adds, removes and replaces nodes, scales the cluster, and transfers the leadership.

Each operation holds the lock of the cluster, and first finishes or undoes an interrupted one.
"""

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager

from ...admin.cluster import NodeRecord
from ...admin.membership import transfer as transfers
from ...admin.membership.outcome import MembershipResult, Outcome, parity_warning
from ...admin.membership.transfer import Transfer
from ...admin.observe.view import ClusterView
from ...errors import CheckFailed, NoQuorum, NoSuchNode, OrchestratorError, TryAgain
from ..access import LocalAccess, observe_once, require_running
from ..folder.paths import Paths
from ..folder.state import (
    PLANNED,
    ClusterState,
    MembershipChange,
    load,
    load_existing,
    locked,
    save,
)
from .effects import MembershipEffects
from .execute import ChangeExecutor
from .plan import choose_removals, plan_addition, plan_removal, plan_replacement, require_quorum

ELECTION_SECONDS = 3.0
RESOLVE_SECONDS = 10.0
"""How long other commands wait to finish an interrupted membership change."""

Notify = Callable[[str], None]


class _Operation:
    """The state and view of a cluster while an operation holds the lock."""

    def __init__(self, paths: Paths, state: ClusterState, notify: Notify) -> None:
        self.paths = paths
        self.state = state
        self.notify = notify
        self.before: list[str] = []
        """The nodes before the operation."""
        self.outcomes: list[Outcome] = []
        self.gone: set[str] = set()
        """Nodes that were removed when an interrupted operation was finished."""
        self.view = self.observe()
        require_running(self.paths, self.view)

    def observe(self) -> ClusterView:
        """Return the state of the nodes; wait for a short time if there is an election."""
        deadline = time.monotonic() + ELECTION_SECONDS * self.state.slowness
        while True:
            view = observe_once(self.paths, self.state)
            alive = sum(node.has_process and node.state != "paused" for node in view.nodes)
            works = view.leader is not None and view.answering >= view.quorum
            if works or alive < view.quorum or time.monotonic() > deadline:
                break
        self.state.saw_leader(view.leader, view.term)
        return view

    def executor(self) -> ChangeExecutor:
        return ChangeExecutor(
            self.state, MembershipEffects(self.paths, self.state), notify=self.notify
        )

    def carry_out(
        self,
        change: MembershipChange,
        records: list[NodeRecord] | None = None,
        *,
        seconds: float | None = None,
    ) -> None:
        size = len(self.before) + len(change.added) - len(change.removed)
        if size != len(self.before) and (warning := parity_warning(size)):
            self.notify(f"warning: {warning}")
        self.outcomes.append(self.executor().begin(change, records, seconds=seconds))
        self.view = self.observe()

    def result(self) -> MembershipResult:
        return MembershipResult(outcomes=self.outcomes, before=self.before, view=self.view)


@contextmanager
def _begin(
    paths: Paths, verb: str, notify: Notify, *, given_up: Iterable[str] = ()
) -> Iterator[_Operation]:
    load_existing(paths)  # the lock file needs the folder
    with locked(paths, verb):
        operation = _Operation(paths, load_existing(paths), notify)
        if operation.state.change is not None:
            before = {record.name for record in operation.state.nodes}
            resolve_interrupted(operation.state, operation.executor(), notify, given_up=given_up)
            operation.gone = before - {record.name for record in operation.state.nodes}
            operation.view = operation.observe()
        operation.before = [record.name for record in operation.state.nodes]
        yield operation
        save(paths, operation.state)


def add(
    paths: Paths,
    *,
    name: str = "",
    peer_port: int | None = None,
    notify: Notify = lambda _: None,
    seconds: float | None = None,
) -> MembershipResult:
    """Add a node, by default with the next free name and ports; return once it is a voter.

    This does nothing if a node with this name and peer port exists.

    Raises:
        CheckFailed: a node with this name has another peer port, or the new node did not start and
            was removed again.
        NoQuorum: there is no quorum.
        BadConfiguration: its ports are in use.
        TryAgain: it has not caught up in time, but continues.
    """
    with _begin(paths, "add", notify) as operation:
        if name in operation.before:
            _same(operation.state.node(name), peer_port)
            return operation.result()
        require_quorum(operation.view)
        change, records = plan_addition(operation.state, 1, "add", name=name, peer_port=peer_port)
        operation.carry_out(change, records, seconds=seconds)
        return operation.result()


def remove(
    paths: Paths,
    texts: Sequence[str],
    *,
    by_name: bool = False,
    notify: Notify = lambda _: None,
) -> MembershipResult:
    """Remove nodes in one membership change.

    With ``by_name``, selectors other than names are not allowed.

    Raises:
        NoSuchNode: with ``by_name``, a node is not in the cluster.
        UsageError: no node would be left.
        NoQuorum: the remaining nodes would have no quorum.
    """
    with _begin(paths, "remove", notify, given_up=_named(texts)) as operation:
        if _named(texts) <= operation.gone:
            return operation.result()
        if by_name and (strangers := _named(texts) - {*operation.before}):
            raise NoSuchNode(f"no node is called {', '.join(sorted(strangers))}")
        names = operation.view.select(operation.state, texts)
        operation.carry_out(
            plan_removal(operation.state, operation.view, names, f"remove {','.join(names)}")
        )
        return operation.result()


def replace(
    paths: Paths,
    texts: Sequence[str],
    *,
    notify: Notify = lambda _: None,
    seconds: float | None = None,
) -> MembershipResult:
    """Replace nodes by new incarnations with empty directories, one after the other.

    Raises:
        NoQuorum: the other nodes have no quorum.
        TryAgain: a node has not caught up in time, but continues.
    """
    with _begin(paths, "replace", notify, given_up=_named(texts)) as operation:
        for name in operation.view.select(operation.state, texts):
            change = plan_replacement(operation.state, operation.view, name, f"replace {name}")
            operation.carry_out(change, seconds=seconds)
        return operation.result()


def scale(
    paths: Paths,
    size: int,
    *,
    notify: Notify = lambda _: None,
    seconds: float | None = None,
) -> MembershipResult:
    """Add or remove nodes until there are ``size``, in one joint change.

    Raises:
        OrchestratorError: as for :func:`add` and :func:`remove`.
    """
    words = f"scale {size}"
    with _begin(paths, words, notify) as operation:
        missing = size - len(operation.before)
        if missing == 0:
            return operation.result()
        require_quorum(operation.view)
        records = None
        if missing > 0:
            change, records = plan_addition(operation.state, missing, words)
        else:
            names = choose_removals(operation.view, -missing)
            change = plan_removal(operation.state, operation.view, names, words)
        operation.carry_out(change, records, seconds=seconds)
        return operation.result()


def transfer(
    paths: Paths,
    texts: Sequence[str] = (),
    *,
    notify: Notify = lambda _: None,
) -> Transfer:
    """Transfer the leadership to one of these nodes, or to any.

    Raises:
        UsageError: none of the nodes can lead.
        TryAgain: the leader has not changed; no data is lost.
    """
    with _begin(paths, "transfer", notify) as operation:
        require_quorum(operation.view)
        return transfers.transfer(LocalAccess(paths), operation.state, operation.view, texts)


def undo_unrequested_change(paths: Paths, notify: Notify) -> None:
    """Undo an interrupted change that was not requested yet; the caller holds the lock."""
    state = load(paths)
    if state is not None and state.change is not None and state.change.step == PLANNED:
        resolve_interrupted(state, ChangeExecutor(state, MembershipEffects(paths, state)), notify)


def resolve_interrupted(
    state: ClusterState,
    work: ChangeExecutor,
    notify: Notify,
    *,
    given_up: Iterable[str] = (),
    seconds: float | None = None,
) -> None:
    """Finish or undo the change of an interrupted command.

    A change that was not requested yet is undone. Any other is finished, except if its nodes are in
    ``given_up``, which the present command removes or replaces.

    Raises:
        OrchestratorError: it can't be finished now, and stays stored for a later command.
    """
    change = state.change
    if change is None:
        return
    lost = {*given_up}
    if change.step == PLANNED:
        work.discard()
        notify(f"`{change.words}` was interrupted before the cluster knew of it: undone")
    elif lost & {*change.added}:
        work.revert_addition()
        notify(f"`{change.words}` was interrupted: undone, {', '.join(change.added)} removed again")
    elif lost & {*change.replaced}:
        state.change = None  # it is replaced again, from the start
    else:
        notify(f"`{change.words}` was interrupted: it is finished first")
        work.resume(seconds)
        notify(f"`{change.words}` is finished")


def try_resolve_interrupted(
    paths: Paths, notify: Notify, *, seconds: float | None = RESOLVE_SECONDS
) -> None:
    """Finish or undo an interrupted change, for a command that has another purpose.

    If that fails, ``notify`` receives the reason. This does nothing while another command runs.
    """
    state = load(paths)
    if state is None or state.change is None or not state.bootstrapped:
        return
    try:
        with locked(paths, "finish", seconds=0.0):
            state = load_existing(paths)
            view = observe_once(paths, state)
            if state.change is None or not view.supervisor_running:
                return
            if state.change.step != PLANNED and view.leader is None:
                raise NoQuorum("there is no leader")
            work = ChangeExecutor(state, MembershipEffects(paths, state), notify=notify)
            resolve_interrupted(state, work, notify, seconds=seconds)
    except TryAgain as error:
        if state.change is not None:
            notify(f"`{state.change.words}` is not finished yet: {error.message}")
    except OrchestratorError as error:
        assert state is not None, "it was loaded"
        words = "" if state.change is None else f"`{state.change.words}` is not finished: "
        notify(f"{words}{error.message}")


def _same(record: NodeRecord, peer_port: int | None) -> None:
    if peer_port is not None and not record.peer.endswith(f":{peer_port}"):
        raise CheckFailed(
            f"{record.name} is there already, and its peers reach it at {record.peer}",
            hint=f"bin/cluster remove {record.name}   first, if it is to move",
        )


def _named(texts: Sequence[str]) -> set[str]:
    """Return the nodes that are meant, as far as they are called by their names."""
    return {part.strip() for text in texts for part in text.split(",")}
