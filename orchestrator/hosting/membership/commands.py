"""Changes the membership of a cluster on this host, whose nodes can also be replaced and scaled.

Each operation holds the lock of the cluster, and first finishes or undoes an interrupted one.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager

from ...admin.access import require_supported_nodes
from ...admin.cluster import PLANNED, MembershipChange, NodeRecord
from ...admin.membership.operation import NewNode, Notify, Operation, names_in
from ...admin.membership.transfer import Transfer
from ...admin.observe.election_wait import LeaderWait
from ...admin.observe.view import ClusterView
from ...errors import CheckFailed, NoQuorum, OrchestratorError, TryAgain
from ..access import LocalAccess, observe_once, require_running
from ..config.spec import Spec
from ..folder.paths import Paths
from ..folder.state import ClusterState, load, load_existing, locked, save
from .effects import MembershipEffects
from .execute import LocalExecutor
from .plan import choose_removals, plan_addition, plan_removal, plan_replacement, require_quorum
from .size import read_nodes_in_file

ELECTION_SECONDS = 3.0
RESOLVE_SECONDS = 10.0
"""How long other commands wait to finish an interrupted membership change."""


class LocalOperation(Operation):
    """An operation that also starts and stops processes. :func:`begin` creates it."""

    state: ClusterState

    def __init__(
        self, paths: Paths, state: ClusterState, notify: Notify, timeout: float | None = None
    ) -> None:
        super().__init__(LocalAccess(paths), state, [node.name for node in state.nodes], notify)
        self.paths = paths
        self._timeout = timeout
        self.new_settings: Spec | None = None
        """The settings of added nodes; None: the accepted settings, with the timings in force."""
        self.gone: set[str] = set()
        """Nodes that were removed when an interrupted operation was finished."""
        require_running(self.paths, self.view)
        require_supported_nodes(self.cluster, self.view)

    def observe(self) -> ClusterView:
        """Return the state of the nodes; if there is an election, wait for its end."""
        wait = LeaderWait(ELECTION_SECONDS * self.state.slowness, self._timeout)
        view = wait.last_view(lambda: observe_once(self.paths, self.state))
        self.state.saw_leader(view.leader, view.term)
        return view

    def executor(self) -> LocalExecutor:
        """Return an executor that returns once new nodes are voters."""
        effects = MembershipEffects(self.paths, self.state, self.new_settings, self._timeout)
        return LocalExecutor(self.state, effects, notify=self.notify)

    def remove(self, texts: Sequence[str], *, by_name: bool = False) -> None:
        """Remove nodes, unless the interrupted operation before this one has done so."""
        self._override_file()
        if not self.gone.issuperset(names_in(texts)):
            super().remove(texts, by_name=by_name)

    def replace(self, texts: Sequence[str], seconds: float | None = None) -> None:
        """Replace nodes by new incarnations with empty directories, one after the other.

        Raises:
            NoQuorum: the other nodes have no quorum.
            TryAgain: a node has not caught up in time, but continues.
        """
        for name in self.view.select(self.state, texts):
            change = plan_replacement(self.state, self.view, name, f"replace {name}")
            self.carry_out(change, seconds=seconds)

    def scale(self, size: int, seconds: float | None = None) -> None:
        """Add or remove nodes until there are ``size``, in one joint change.

        Raises:
            OrchestratorError: as for :meth:`add` and :meth:`remove`.
        """
        self._override_file()
        surplus = len(self.before) - size
        if surplus < 0:
            self.grow(size, seconds)
        elif surplus > 0:
            self.carry_out(self._plan_removal(choose_removals(self.view, surplus), f"scale {size}"))

    def grow(self, size: int, seconds: float | None = None) -> None:
        """Add nodes until there are ``size``, in one joint change."""
        require_quorum(self.view)
        missing = size - len(self.before)
        self.carry_out(*plan_addition(self.state, missing, f"scale {size}"), seconds=seconds)

    def _override_file(self) -> None:
        """Keep `up` from undoing this operation because of an earlier edit of ``nodes``."""
        self.state.nodes_in_file = read_nodes_in_file(self.paths, self.state)
        self.state.is_size_intended = True

    def transfer(self, texts: Sequence[str] = ()) -> Transfer:
        """Transfer the leadership, or raise NoQuorum."""
        require_quorum(self.view)
        return super().transfer(texts)

    def _address_conflict(self, node: NewNode) -> str:
        peer = self.state.node(node.name).peer
        if node.peer_port is None or peer.endswith(f":{node.peer_port}"):
            return ""
        return f"{node.name} is there already, and its peers reach it at {peer}"

    def _plan_addition(self, node: NewNode) -> tuple[MembershipChange, list[NodeRecord]]:
        require_quorum(self.view)
        return plan_addition(self.state, 1, "add", name=node.name, peer_port=node.peer_port)

    def _plan_removal(self, names: list[str], words: str) -> MembershipChange:
        return plan_removal(self.state, self.view, names, words)


@contextmanager
def begin(
    paths: Paths,
    verb: str,
    notify: Notify = lambda _: None,
    *,
    given_up: Sequence[str] = (),
    timeout: float | None = None,
) -> Iterator[LocalOperation]:
    """Lock the cluster for an operation; ``given_up`` selects the nodes it removes or replaces.

    ``timeout`` limits the wait for a leader.
    """
    load_existing(paths)  # the lock file needs the folder
    with locked(paths, verb):
        state = load_existing(paths)
        operation = LocalOperation(paths, state, notify, timeout)
        if state.change is not None:
            if state.change.step != PLANNED and operation.view.obstacle():
                require_quorum(operation.view)
            resolve_interrupted(state, operation.executor(), notify, given_up=names_in(given_up))
            before = operation.before
            operation = LocalOperation(paths, state, notify, timeout)
            operation.gone = set(before) - set(operation.before)
        try:
            yield operation
        except (TryAgain, NoQuorum, CheckFailed) as error:
            operation.view.add_faults_to(error)
            raise
        save(paths, state)


def undo_unrequested_change(paths: Paths, notify: Notify) -> None:
    """Undo an interrupted change that was not requested yet; the caller holds the lock."""
    state = load(paths)
    if state is not None and state.change is not None and state.change.step == PLANNED:
        resolve_interrupted(state, LocalExecutor(state, MembershipEffects(paths, state)), notify)


def resolve_interrupted(
    state: ClusterState,
    work: LocalExecutor,
    notify: Notify,
    *,
    given_up: Iterable[str] = (),
    seconds: float | None = None,
) -> None:
    """Finish or undo the change of an interrupted command.

    A change that was not requested yet is undone. Any other is finished, except if its nodes are in
    ``given_up``, which the present command removes or replaces.

    Raises:
        OrchestratorError: the change can't be finished now, and stays stored for a later command.
    """
    change = state.change
    if change is None:
        return
    lost = set(given_up)
    if change.step == PLANNED:
        work.discard()
        notify(f"`{change.words}` was interrupted before the cluster knew of it: undone")
    elif lost & set(change.added):
        work.revert_addition()
        notify(f"`{change.words}` was interrupted: undone, {', '.join(change.added)} removed again")
    elif lost & set(change.replaced):
        state.change = None  # it is replaced again, from the start
    else:
        notify(f"`{change.words}` was interrupted: it is finished first")
        work.resume(seconds)
        notify(f"`{change.words}` is finished")


def _require_no_obstacle(change: MembershipChange, view: ClusterView) -> None:
    """Raise NoQuorum if it is of no use to wait for a change now."""
    new_nodes = change.added + [name for name in change.replaced if name in change.cleared]
    if obstacle := view.obstacle(new_nodes):
        raise NoQuorum(obstacle.reason, hint=obstacle.remedy)
    if view.is_stalled(new_nodes):
        raise view.add_faults_to(NoQuorum("the nodes can't catch up"))
    if view.leader is None:
        raise NoQuorum(view.lack_of_leader)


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
            if state.change.step != PLANNED:
                require_supported_nodes(LocalAccess(paths), view)
                _require_no_obstacle(state.change, view)
            work = LocalExecutor(state, MembershipEffects(paths, state), notify=notify)
            resolve_interrupted(state, work, notify, seconds=seconds)
    except TryAgain as error:
        if state.change is not None:
            notify(f"`{state.change.words}` is not finished yet: {error.message}")
    except (OrchestratorError, OSError) as error:
        assert state is not None, "it was loaded"
        words = "" if state.change is None else f"`{state.change.words}` is not finished: "
        hint = error.hint if isinstance(error, OrchestratorError) else ""
        notify("\n  ".join([f"{words}{error}", *hint.splitlines()]))
