"""The table of nodes for `up` and `status`, as text and as JSON."""

from typing import Any

import msgspec

from raftcache.monitoring.health.model import NodeHealth

from ..admin.observe.view import ClusterView, NodeView
from ..display import counted
from ..hosting.supervision.gateway import GatewayView
from ..units import format_size
from .console import ROLE_COLOURS, Console

_COLOURS = {"ready": "green", "down": "red"}
"""By the condition of a node; the others are yellow."""


def print_nodes(console: Console, view: ClusterView) -> None:
    """Print a line for each node, within 80 columns."""
    head = ["node", "role", "term", "commit", "applied", "state", "endpoint", "pid", "memory"]
    rows = [_row(view.node(node.id), node) for node in view.assess().nodes]
    console.table(head, rows, "llrrrllrr", optional=("pid", "memory", "applied"))


def _row(node: NodeView, health: NodeHealth) -> list[str]:
    role = (health.role or "-").replace("_", "-")
    colour = "yellow" if health.disk else _COLOURS.get(health.condition, "yellow")
    return [
        node.name,
        f"({ROLE_COLOURS.get(health.role or '', '')}){role}",
        _number(node.term),
        _number(node.commit),
        _number(node.applied),
        f"({colour}){health.word}",
        node.client.removeprefix("tcp://"),
        _number(node.pid),
        "-" if node.resident_bytes is None else format_size(node.resident_bytes),
    ]


def _number(value: int | None) -> str:
    return "-" if value is None else str(value)


def view_as_json(view: ClusterView) -> dict[str, Any]:
    """Return a view of the cluster for JSON."""
    nodes = [_with_memory_bytes(node) for node in view.nodes]
    for node in nodes:
        del node["voter"], node["lost_state"], node["is_volatile"]
    fields = msgspec.structs.asdict(view)
    del fields["listed_disk_faults"]
    return {
        **fields,
        "nodes": nodes,
        "health": view.health,
        "trusted_keys_differ": list(view.differing_keys),
    }


def gateway_as_json(gateway: GatewayView | None) -> dict[str, Any] | None:
    """Return the state of the gateway for JSON."""
    return None if gateway is None else _with_memory_bytes(gateway)


def _with_memory_bytes(view: NodeView | GatewayView) -> dict[str, Any]:
    fields = msgspec.structs.asdict(view)
    return {**fields, "memory_bytes": fields.pop("resident_bytes")}


def key_count(view: ClusterView) -> int | None:
    """Return the number of keys; None if no node answers."""
    return max((status.sizes.keys or 0 for status in view.reported.values()), default=None)


def cache_in_short(view: ClusterView) -> list[str]:
    """Return how full the cache is and how it is used; nothing if no node answers.

    Each node counts the reads that it has answered, so the sum falls when a node ends. Evictions
    are the same on all nodes.
    """
    keys = key_count(view)
    if keys is None:
        return []
    statuses = view.reported.values()
    counts = [status.counts for status in statuses if status.counts]
    hits = sum(count.hits for count in counts)
    misses = sum(count.misses for count in counts)
    expiries = max((count.expiries for count in counts), default=0)
    evictions = max((count.evictions for count in counts), default=0)
    used = max(status.sizes.bytes or 0 for status in statuses)
    most = max(status.sizes.bytes_max or 0 for status in statuses)
    size = f"cache: {counted(keys, 'key')}, {format_size(used)}"
    if most:  # a node that asks to join does not know its limit
        size += f" of {format_size(most)}"
    if expiries or evictions:
        size += f"; expired {expiries:,}, evicted {evictions:,}"
    if not hits and not misses:
        return [size]
    return [size, f"hits {hits:,}, misses {misses:,} (running nodes, since each started)"]
