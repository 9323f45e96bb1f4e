"""The status and the metrics of the cluster, and the probes of the gateway.

The probes are for process managers and load balancers. They need no token, so they give no details.
"""

import asyncio
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any

import msgspec
from aiohttp.web import Response

from raftcache.client import RequestError
from raftcache.common.build import running_build
from raftcache.common.text.names import natural_key
from raftcache.gateway.http import responses
from raftcache.gateway.http.call import RouteCall
from raftcache.gateway.http.responses import HttpError, error_of
from raftcache.gateway.settings import NodeAddress
from raftcache.monitoring.health.verdict import assess_replies
from raftcache.monitoring.inspection.topics import backlog, groups
from raftcache.status import Status

from . import prometheus
from .context import Context
from .inspection import collect

_READY_KEY = b"\0ready"
"""Reading this key needs a leader and a majority. It does not have to exist."""


async def cluster(context: Context, _: RouteCall) -> dict[str, Any]:
    """Return the status of every node, as the node itself reports it, and what fails for users."""
    ordered = sorted(context.nodes, key=lambda node: natural_key(node.id))
    answers = await asyncio.gather(*(_node(context, node) for node in ordered))
    nodes = [fields for fields, _ in answers]
    judged = assess_replies({fields["id"]: status for fields, status in answers})
    leaders = [node for node in nodes if node.get("role") == "leader"]
    leader = max(leaders, key=lambda node: node["term"], default=None)
    return {
        "cluster": context.cluster,
        "leader": leader and leader["id"],
        "term": leader and leader["term"],
        "verdict": judged.verdict,
        "problems": judged.problems,
        "may_fail": judged.may_fail,
        "gateway_build": running_build(),
        "nodes": nodes,
    }


async def metrics(context: Context, _: RouteCall) -> Response:
    """Return what the nodes have counted, in the text format of Prometheus."""
    asked = context.nodes  # They may be replaced meanwhile.
    replies = await asyncio.gather(*map(context.status_of, asked))
    nodes = {
        node.id: None if reply is None else Status.of(reply)
        for node, reply in zip(asked, replies, strict=True)
    }
    answered = {node: status for node, status in nodes.items() if status is not None}
    found = await collect(context, backlog(answered))
    longest = [*(found.longest or ()), *found.idle]
    consumer_groups = await collect(context, groups(answered))
    body = prometheus.exposition(
        nodes,
        is_gateway=True,
        redis=context.redis_metrics(),
        commands=context.redis_commands(),
        longest=longest,
        groups=consumer_groups.items,
    )
    return responses.content(body, prometheus.CONTENT_TYPE)


async def _node(context: Context, node: NodeAddress) -> tuple[Mapping[str, Any], Status | None]:
    about: dict[str, Any] = {"id": node.id, "client": node.client}
    try:
        reply = await context.client.status(node.client, timeout=context.settings.ready_seconds)
    except RequestError as error:
        about |= {"answers": False, "message": error.message}
        return about, None
    status = Status.of(reply)
    context.cluster = context.cluster or status.cluster
    about |= {
        "answers": True,
        "role": status.role,
        "term": status.term,
        "commit": status.commit,
        "applied": status.applied,
        "store_rev": status.store_rev,
        "caught_up": status.caught_up,
        "alarms": status.alarms,
        "build": status.build,
    }
    if status.snapshot_progress:
        about["snapshot_progress"] = msgspec.to_builtins(status.snapshot_progress)
    return about, status


async def health(_context: Context, _: RouteCall) -> Response:
    """Return 200 if this process works, whatever the state of the cluster."""
    return responses.text(b"ok\n")


async def ready(context: Context, _: RouteCall) -> Response:
    """Return 200 if a key can be read. Concurrent probes share one read."""
    if context.is_stopping:
        raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, "the gateway is stopping")
    context.guard.check_tokens()
    if context.ready_read is None or context.ready_read.done():
        context.ready_read = asyncio.create_task(_try_to_read(context))
    if error := await asyncio.shield(context.ready_read):
        message = "the cluster does not serve requests: /api/v1/cluster shows its nodes"
        raise HttpError(error_of(error, is_read=True).status, message)
    return responses.text(b"ready\n")


async def _try_to_read(context: Context) -> RequestError | None:
    try:
        await context.client.get_record(_READY_KEY, timeout=context.ready_read_seconds)
    except RequestError as error:
        return error
    return None
