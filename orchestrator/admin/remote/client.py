"""A client for single requests to a cluster on other hosts."""

from collections.abc import Callable, Iterator
from typing import Any

from raftcache.client.client_key import ClientKey

from ..cluster import ClusterInfo as ClusterState
from ..data.client import OneShotClient
from ..observe.probe import Reply

CONNECT_SECONDS = 2.0
"""With encryption, a connection takes five round trips."""


class RemoteClient(OneShotClient):
    """Asks the nodes in the order in which they are likely to answer, without a test before.

    A host that is down does not refuse connections, so a test would take long. If no node takes the
    request, the nodes are looked up again.
    """

    def __init__(
        self,
        load: Callable[[], ClusterState],
        require_quorum: Callable[[ClusterState], None],
        seconds: float,
        key: ClientKey | None,
    ) -> None:
        super().__init__(load(), seconds=seconds, key=key)
        self._load = load
        self._require_quorum = require_quorum
        self._connect_seconds = CONNECT_SECONDS
        self._is_current = True
        """False: no known node has taken the present request."""

    def _ask(self, fields: dict[str, Any], *, mutation: bool) -> Reply:
        self._is_current = True
        return super()._ask(fields, mutation=mutation)

    def listening(self, state: ClusterState) -> list[str]:
        """Return all nodes, the leader first, after a change of the nodes to ``state``."""
        self._state = state
        leader = state.leader.node if state.leader else None
        return sorted((node.name for node in state.nodes), key=lambda name: name != leader)

    def _candidates(self, fields: dict[str, Any]) -> Iterator[str]:
        state = self._state if self._is_current else self._load()
        self._is_current = False
        if fields.get("read") != "local":
            self._require_quorum(state)
        yield from self.listening(state)
