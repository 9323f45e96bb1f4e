"""The role and the condition of each node over time, as ``raftcache.health`` judges them."""

from typing import Any, Final, NamedTuple

from raftcache.health.model import NodeHealth
from raftcache.health.tracker import timeline

from .run import Run

_WITHOUT_ROLE: Final = frozenset({"down", "paused", "unknown", "removed"})


class Shown(NamedTuple):
    """How a node is drawn."""

    role: str
    """For a node that does nothing, its condition."""
    condition: str
    term: int


def shown(node: NodeHealth) -> Shown:
    """Return how a node is drawn. One that was replaced without noticing is no leader."""
    if node.condition in _WITHOUT_ROLE or node.role is None:
        return Shown(node.condition, node.condition, 0)
    role = node.label if node.label == "former leader" else node.role.removeprefix("pre_")
    return Shown(role, node.condition, node.term or 0)


def lanes_of(run: Run) -> list[dict[str, Any]]:
    """Return the periods in which a node is drawn in one way, by node and time."""
    changes: dict[str, list[tuple[float, Shown]]] = {}
    for at_ms, health in timeline(run.events, run.nodes):
        for node in health.nodes:
            lane, now = changes.setdefault(node.id, []), shown(node)
            if not lane or lane[-1][1] != now:
                lane.append((min(max(at_ms, run.began_ms), run.ended_ms), now))
    return [
        {"node": name, **state._asdict(), "from": run.since(at_ms), "to": run.since(end_ms)}
        for name, lane in changes.items()
        for (at_ms, state), end_ms in zip(
            lane, [*(at_ms for at_ms, _ in lane[1:]), run.ended_ms], strict=True
        )
        if end_ms > at_ms
    ]
