"""Builds observations of clusters."""

from raftcache.monitoring.health.observations import Observation, latest_leader, state_of
from raftcache.monitoring.health.verdict import assess
from raftcache.status import Status


def names(count):
    return [f"n{number}" for number in range(1, count + 1)]


def rules(name, cuts):
    """Return the rules that a node has for these cuts."""
    return [
        {"peer": other, "direction": direction, "drop": 1.0}
        for pair in sorted(cuts)
        for (own, other), direction in ((pair, "out"), (pair[::-1], "in"))
        if own == name
    ]


def observed(count, leader="n1", cuts=(), everyone=None, **changes):
    """Return nodes that follow the leader. A change is the state of a process, or fields."""
    nodes = []
    for name in names(count):
        change = changes.get(name, {})
        if isinstance(change, str):
            nodes.append(Observation(name, change))
            continue
        status = {
            "role": "leader" if name == leader else "follower",
            "term": 3,
            "leader": leader and {"id": leader},
            "caught_up": True,
            "commit": 50,
            "applied": 50,
            "voters": names(count),
            "faults": rules(name, cuts),
            **(everyone or {}),
            **change,
        }
        reported = Status.of(status)
        nodes.append(Observation(name, state_of(reported), reported))
    return nodes


def judged(count, *arguments, is_local=True, **changes):
    nodes = observed(count, *arguments, **changes)
    return assess(nodes, latest_leader(nodes, is_local=is_local), is_local=is_local)


def conditions(health):
    return [node.condition for node in health.nodes]
