"""Helpers for the tests of watches."""

from typing import Any

from orchestrator.verification.simulation.cluster import SimulatedCluster
from orchestrator.verification.simulation.world.calls import SimulatedCall
from raftcache.node.requests.watches import Watches

Event = tuple[str, int, bytes, bytes | None]


def watches_of(cluster: SimulatedCluster, name: str) -> Watches:
    return cluster.process(name).server.router.watches


def events_of(reply: dict[str, Any]) -> list[Event]:
    assert reply["ok"], reply
    return [
        (event["kind"], event["rev"], event["key"], event["value"]) for event in reply["events"]
    ]


def start_watch(cluster: SimulatedCluster, node: str, **fields: Any) -> SimulatedCall:
    """Send a watch, and return once it waits."""
    before = len(watches_of(cluster, node))
    call = cluster.request(node, "watch", **{"wait_ms": 60_000, **fields})
    cluster.run_until(lambda: len(watches_of(cluster, node)) > before)
    return call


def follow(
    cluster: SimulatedCluster, node: str, from_rev: int, *, prefix: bytes = b""
) -> tuple[list[Event], int]:
    """Return all events from a revision on, and the next revision."""
    found: list[Event] = []
    while True:
        reply = cluster.ask(node, "watch", prefix=prefix, from_rev=from_rev, wait_ms=0)
        found += events_of(reply)
        if not reply["events"]:
            return found, reply["next_rev"]
        from_rev = reply["next_rev"]


def is_empty(holder: Watches) -> bool:
    """Return whether no state of any watch is left."""
    places = vars(holder)
    containers = [
        places[name]
        for name in (
            "_waiting",
            "_deadlines",
            "_due",
            "_ahead",
            "_by_key",
            "_by_prefix",
            "_of_client",
        )
    ]
    return not any(map(len, containers)) and not places["_lengths"]
