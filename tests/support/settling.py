"""Waiting until the nodes of a cluster have finished their work in the background."""

from collections import deque
from collections.abc import Callable

from raftcache.status import Status

from .waiting import wait_until

_EQUAL_LOOKS = 3
_PAUSE_S = 0.02
"""Longer than a tick of a node."""


def settle(cluster) -> None:
    """Do :func:`settle_nodes` for a ``Cluster`` of the orchestrator."""
    settle_nodes(lambda: [node.reported for node in cluster.status().nodes])


def settle_nodes(statuses: Callable[[], list[Status]]) -> None:
    """Wait until all nodes have the same leader, members and entries, and write no snapshot.

    The reply to a write proves that only for a majority. All nodes must run, and no client may keep
    writing.

    The leader proposes some entries of its own, such as the size of the history, only at a tick. So
    its log must also stay the same for some ticks.
    """
    looks = deque(maxlen=_EQUAL_LOOKS)

    def is_settled() -> bool:
        looks.append(_common_position(statuses()))
        return looks[-1] is not None and looks.count(looks[-1]) == _EQUAL_LOOKS

    wait_until(is_settled, "the nodes have settled", pause_s=_PAUSE_S)


def _common_position(statuses: list[Status]) -> tuple | None:
    """Return the term, the applied index and the voters, if all nodes are idle and agree."""
    positions = {(status.term, status.applied, *sorted(status.voters)) for status in statuses}
    return positions.pop() if len(positions) == 1 and all(map(_is_idle, statuses)) else None


def _is_idle(status: Status) -> bool:
    is_changing = status.joins or status.voters_outgoing or status.snapshot_progress
    has_caught_up = status.leader and status.caught_up and status.applied == status.last_index
    return bool(has_caught_up and not is_changing)
