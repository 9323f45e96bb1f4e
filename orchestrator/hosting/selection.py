"""Observes a cluster until selectors such as `followers` can be resolved without guessing."""

import time
from collections.abc import Sequence
from contextlib import closing

from ..admin.observe.election_wait import LeaderWait
from ..admin.observe.view import ANSWER_SECONDS, ASK_SECONDS, ClusterView
from ..admin.selectors import lacks_leader
from .access import observe, prober_of
from .folder.paths import Paths
from .folder.state import ClusterState

LEADER_SECONDS_MAX = 3.0
"""How long a selector waits for the leader, with the default election timeout.

An election that is under way extends it.
"""


def observe_for_selectors(
    paths: Paths,
    state: ClusterState,
    texts: Sequence[str],
    *,
    ask_seconds: float = ASK_SECONDS,
    majority_seconds: float = 0.0,
) -> ClusterView:
    """Return a view of the cluster in which the selectors in ``texts`` can be resolved.

    If a selector such as `followers` depends on the leader, this polls the nodes until the
    leader is known, and records it in ``state``. If no leader can be elected, it gives up after
    ``majority_seconds``. The first poll waits ``ask_seconds`` for replies, and later polls longer.
    """
    began = time.monotonic()

    def look() -> ClusterView:
        waited = time.monotonic() - began
        return observe(paths, state, prober, min(ask_seconds + waited, ANSWER_SECONDS))

    with closing(prober_of(paths, state)) as prober:
        for view in LeaderWait(LEADER_SECONDS_MAX * state.slowness).views(look):
            state.saw_leader(view.leader, view.term)
            if not view.supervisor_running or not lacks_leader(texts, view.candidates(state)):
                break
            if view.obstacle() and time.monotonic() - began >= majority_seconds:
                break
    return view
