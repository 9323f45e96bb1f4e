"""Adds and removes nodes over HTTP.

The gateway runs `bin/cluster add` or `remove`. Only a name and a port come from the request, and
both are checked here.
"""

import re
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any

import msgspec

from raftcache.gateway.http.call import RouteCall
from raftcache.gateway.http.responses import HttpError

from .context import Context

BODY_BYTES_MAX = 4 * 1024
_NAME = re.compile(r"[A-Za-z][A-Za-z0-9_-]{0,31}", re.ASCII)
_REMOTE_ADDRESS = re.compile(r"(?:[A-Za-z0-9][A-Za-z0-9._-]*|\[[0-9A-Fa-f:.]+\])(?::[0-9]+)?")
_ADDRESS = re.compile(r"(?:localhost|127(?:\.[0-9]{1,3}){3}):([0-9]{4,5})", re.ASCII)


class Wanted(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The body of a request to add a node."""

    node_id: str
    addr: str = ""
    """The node's address for its peers. Empty: `base_port` determines it. For a cluster on other
    hosts: its address for clients."""


async def add(context: Context, call: RouteCall) -> dict[str, Any]:
    """Add a node; respond when it can vote."""
    example = '{"node_id": "n4", "addr": "127.0.0.1:7504"}'
    wanted = await call.document(Wanted, BODY_BYTES_MAX, example)
    arguments = ["add", "--name", _checked_name(wanted.node_id)]
    if context.settings.is_remote:
        if _REMOTE_ADDRESS.fullmatch(wanted.addr) is None:
            raise HttpError(
                HTTPStatus.BAD_REQUEST,
                "addr must be where the node listens for clients, such as n4.example:7400",
            )
        arguments += ["--address", wanted.addr]
    elif wanted.addr:
        found = _ADDRESS.fullmatch(wanted.addr)
        if found is None:
            raise HttpError(
                HTTPStatus.BAD_REQUEST,
                "addr must be an address of this host, such as 127.0.0.1:7504",
            )
        arguments += ["--peer-port", found[1]]
    return _about(await context.command.run(arguments))


async def remove(context: Context, call: RouteCall) -> dict[str, Any]:
    """Remove a node; respond when it is no longer a member."""
    name = call.parameter("id").decode("utf-8", "replace")
    arguments = ["remove", "--by-name", _checked_name(name)]
    return _about(await context.command.run(arguments))


def _checked_name(name: str) -> str:
    if _NAME.fullmatch(name) is None:
        raise HttpError(
            HTTPStatus.BAD_REQUEST,
            "a node's name must have 1 to 32 letters, digits, - or _, such as n4",
        )
    return name


def _about(document: Mapping[str, Any]) -> dict[str, Any]:
    """Return the part of the command's output that clients receive."""
    nodes = document.get("nodes") or []
    return {
        "leader": document.get("leader"),
        "nodes": [{"id": node["name"], "client": node["client"]} for node in nodes],
    }
