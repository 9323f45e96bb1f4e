"""Access to a cluster through the endpoints of some of its nodes."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing
from typing import TYPE_CHECKING, Any

from raftcache.client.client_key import ClientKey
from raftcache.common.text.program import PROGRAM
from raftcache.errors import KeyFileError
from raftcache.monitoring.health.observations import OTHER_CLUSTER, UNREACHABLE
from raftcache.monitoring.narration.event_times import EventTimes
from raftcache.status import statuses_of

from ...errors import BadConfiguration, NoQuorum
from ...progress import within_limit
from ..addresses import shown
from ..cluster import ClusterInfo, endpoints
from ..data.client import OneShotClient
from ..observe.events import listen_in_order
from ..observe.probe import Prober, is_listening
from ..observe.view import (
    ANSWER_SECONDS,
    ASK_SECONDS,
    ClusterView,
    ProcessView,
    view_of,
)
from ..sender import Sender
from .discovery import Found, discover, reasons, unreachable

if TYPE_CHECKING:
    from ..observe.recorder import Recorder

VIEW_SHARE = 1 / 4
"""The share of the remaining time limit for which one view waits for a silent node."""


class RemoteAccess:
    """Access to a cluster that this host did not start.

    Args:
        seeds: the endpoints of one or several nodes.
        source: where the user has named them, for messages.
        key: the credential of this client; empty if the cluster requires none.
        timeout: how long the user lets a node take to answer; 0: as long as usual. The first
            answers show how slow the link is, which extends all later time limits.

    Raises:
        BadConfiguration: the credential can't be used.
    """

    is_remote = True

    def __init__(
        self, seeds: Sequence[str], source: str, key: str = "", timeout: float = 0
    ) -> None:
        self.seeds = seeds
        self.source = source
        try:
            self.key = ClientKey(key) if key else None
        except KeyFileError as error:
            raise BadConfiguration(str(error)) from error
        self.timeout = timeout
        self._found: Found | None = None

    @property
    def link_seconds(self) -> float:
        """The time that the link may need to connect, and to carry a request and its reply."""
        return 0.0 if self._found is None else self._found.link_seconds

    def load(self) -> ClusterInfo:
        """Ask the nodes for the members; if none answers, return the last known members.

        Raises:
            NoCluster: no node has ever answered.
        """
        return self.look_up().state

    def look_up(self) -> Found:
        """Return the members as :meth:`load` does, with the newest configuration of any node."""
        known = [] if self._found is None else [node.client for node in self._found.state.nodes]
        places = list(dict.fromkeys([*self.seeds, *known]))
        with closing(self._prober({place: place for place in places})) as prober:
            found = discover(places, prober, self.timeout if self._found is None else 0)
        if found is not None:
            self._found = found
        if self._found is None:
            raise unreachable(self.seeds, self.source, self.key)
        return self._found

    def load_running(self) -> ClusterInfo:
        """Return the same as :meth:`load`: a cluster of which no node answers may still run."""
        return self.load()

    def require_quorum(self, state: ClusterInfo) -> None:
        """Check that the cluster can take requests.

        Raises:
            NoQuorum: no node knows a leader, and too few of them can be reached.
        """
        if state.leader is not None:
            return
        with closing(self.prober(state)) as prober:
            view = self.observe(state, prober, ANSWER_SECONDS)
            if self.timeout > within_limit(ANSWER_SECONDS, VIEW_SHARE) and _needs_slow_nodes(view):
                view = self._view(state, prober, self.timeout)
        state.saw_leader(view.leader, view.term)  # The nodes that were named may be cut off.
        if view.leader is None and view.answering < view.quorum:
            raise NoQuorum(
                f"no quorum: {view.answering} of {view.size} nodes answer, and {view.quorum} "
                "must agree",
                nothing_was="done",
                hint=f"{PROGRAM} status   shows which nodes can't be reached",
            )

    def prober(self, state: ClusterInfo) -> Prober:
        """Return a prober for the nodes."""
        return self._prober(endpoints(state))

    def admin_prober(self, node: str) -> Prober:
        """Return a prober for a node, which takes these operations on its socket for clients."""
        state = self.load() if self._found is None else self._found.state
        return self._prober({node: state.node(node).client})

    def admin_sender(self, state: ClusterInfo) -> Sender:
        """Return a sender for the same sockets."""
        sender = Sender(endpoints(state), state.leader, self.key)
        sender.set_link_seconds(self.link_seconds)
        return sender

    def observe(
        self, state: ClusterInfo, prober: Prober, seconds: float = ASK_SECONDS
    ) -> ClusterView:
        """Return the state of the nodes that answer; the others are unreachable.

        Between hosts, they get more time than ``seconds``: an encrypted connection takes several
        round trips. But a silent node must not use up the time limit of the command.
        """
        return self._view(state, prober, within_limit(max(seconds, ANSWER_SECONDS), VIEW_SHARE))

    def _view(self, state: ClusterInfo, prober: Prober, seconds: float) -> ClusterView:
        names = [node.name for node in state.nodes]
        replies = prober.statuses(names, seconds)
        own = {
            name: replies[name]
            for name, status in statuses_of(replies).items()
            # A node that looks for its cluster has no cluster id.
            if status.cluster_id in {"", state.cluster_id} and status.node == name
        }
        processes = {
            name: ProcessView(OTHER_CLUSTER if name in replies else UNREACHABLE) for name in names
        }
        return view_of(state, own, processes)

    def client(self, seconds: float) -> OneShotClient:
        """Return a client for single requests. It connects while the members are looked up."""
        sender = Sender({seed: seed for seed in self.seeds}, None, self.key)
        try:
            sender.connect_ahead()
            state = self.load()
        except BaseException:
            sender.close()
            raise
        sender.set_link_seconds(self.link_seconds)
        return OneShotClient(
            state,
            seconds=seconds,
            sender=sender,
            load=self.load,
            require_quorum=self.require_quorum,
        )

    def explain_silence(self) -> str:
        """Return the reason for each node, after another attempt to connect."""
        return unreachable(self.seeds, self.source, self.key).message

    def builds(self) -> Mapping[str, str]:
        """Return the builds of the nodes that answer first, without waiting for silent nodes."""
        return self.look_up().builds

    def full_restart(self) -> str:
        """Return nothing: the nodes are started by other means."""
        return ""

    def last_log_lines(self, node: str) -> list[str]:  # noqa: ARG002 - part of ClusterAccess
        """Return nothing: the log is on the host of the node."""
        return []

    def explain_unreachable(self, view: ClusterView) -> list[str]:
        """Return the reason for each node that could not be reached."""
        lost = [node.client for node in view.nodes if node.state == UNREACHABLE]
        return reasons(lost, self.key)

    def listen(
        self,
        state: ClusterInfo,
        seconds: float | None,
        note: Callable[[str], None],
        recorder: "Recorder | None" = None,
    ) -> Iterator[dict[str, Any]]:
        """Yield the events of all nodes, with times of this host."""
        return listen_in_order(
            state,
            seconds=seconds,
            times=EventTimes(),
            key="" if self.key is None else str(self.key.path),
            note=note,
            explain=lambda: self._explain_lost_events(state),
            link_seconds=self.link_seconds,
            recorder=recorder,
        )

    def _explain_lost_events(self, state: ClusterInfo) -> str:
        with closing(self._prober({place: place for place in self.seeds})) as prober:
            if discover(self.seeds, prober) is None:
                return self.explain_silence()
        ports = ", ".join(shown(node.events) for node in state.nodes)
        return f"nodes answer, but can't be reached at their ports for events: {ports}"

    def _prober(self, places: Mapping[str, str]) -> Prober:
        keys = None if self.key is None else self.key.read()
        return Prober(places, keys, link_seconds=self.link_seconds, timeout=self.timeout)


def _needs_slow_nodes(view: ClusterView) -> bool:
    """Return whether a quorum is missing, but silent nodes may still complete it."""
    if view.leader is not None or view.answering >= view.quorum:
        return False
    silent = [node.client for node in view.nodes if node.voter and node.state == UNREACHABLE]
    return view.answering + sum(map(is_listening, silent)) >= view.quorum
