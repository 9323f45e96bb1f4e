"""Judges recordings that the page has not saved itself: they only have the events of the nodes."""

import asyncio
import sys
from collections.abc import Iterator, Sequence
from http import HTTPStatus
from typing import Any, Final

import msgspec
from aiohttp.web import Response
from msgspec.structs import replace

from raftcache.common.text.names import in_order
from raftcache.gateway.http import responses
from raftcache.gateway.http.call import RouteCall
from raftcache.gateway.http.responses import HttpError
from raftcache.monitoring.health.history import History, Line
from raftcache.monitoring.health.model import Health
from raftcache.monitoring.health.tracker import HealthTracker, timeline
from raftcache.monitoring.narration.stream import Narrator, order_of

from .context import LiveContext

BODY_BYTES_MAX: Final = 32 * 1024 * 1024
NODES_MAX: Final = 100
"""More than a cluster has at once, because nodes are added and removed."""
EXAMPLE: Final = [{"t_ms": 1, "node": "n1", "kind": "role", "role": "leader", "term": 1}]

Event = dict[str, Any]


async def post(context: LiveContext, call: RouteCall) -> Response:
    """Judge the recording in the body."""
    async with context.recording_turn:
        example = msgspec.json.encode(EXAMPLE).decode()
        events = await call.document(list[Event], BODY_BYTES_MAX, example)
        try:
            return responses.document(await asyncio.to_thread(judge, events))
        except (LookupError, TypeError, ValueError, AttributeError, ArithmeticError) as error:
            message = f"these are not the events of a cluster: {type(error).__name__} {error}"
            raise HttpError(HTTPStatus.BAD_REQUEST, message) from None


def judge(events: Sequence[Event]) -> list[Event]:
    """Return the events that the gateway would have added to these."""
    events = sorted(events, key=order_of)
    members = [
        member for event in events if event["kind"] == "members" for member in event["nodes"]
    ]
    names = {member["id"] for member in members} | {
        event["node"] for event in events if "node" in event
    }
    if len(names) > NODES_MAX:
        raise ValueError(f"the events name more than {NODES_MAX} nodes")
    if members:  # saved by the page of 0.1.0a2
        tracker = HealthTracker()
        return [derived for event in events for derived in tracker.add(event)]
    narrator = Narrator()
    told = [
        story for event in events for story in narrator.add(event) if story["kind"] != event["kind"]
    ]
    return [*_changes(events, in_order(names)), *told]


def _changes(events: Sequence[Event], names: Sequence[str]) -> Iterator[Event]:
    """Yield the judgements and the history of events that do not list the members."""
    history = History()
    lines: list[Line] = []
    knows_leader = False
    for at_ms, health in timeline(events, names):
        knows_leader = knows_leader or health.leader is not None
        lines += history.take(at_ms)
        history.add(at_ms, health)
        shown = health if knows_leader else _as_unknown(health)
        yield {"t_ms": at_ms, "kind": "health", **msgspec.to_builtins(shown)}
    for line in lines + history.take(sys.float_info.max):
        yield {"kind": "history", **msgspec.to_builtins(line)}


def _as_unknown(health: Health) -> Health:
    """Return what holds of a judgement if the recording began after the leader was elected."""
    nodes = tuple(
        replace(node, condition="unknown", label="", role=None) if node.role == "follower" else node
        for node in health.nodes
    )
    summary = "the recording does not tell who leads at this time"
    unknown = replace(health, verdict="unknown", summary=summary, nodes=nodes)
    return replace(unknown, writes="", problems=(), tolerance="", advice=(), next_command="")
