"""Controls the cluster from the live page: runs the commands of `bin/cluster`.

Only the names of present nodes come from the request, and no shell is involved.
"""

import shlex
from collections.abc import Sequence
from http import HTTPStatus
from typing import Final

import msgspec

from raftcache.common.text.program import PROGRAM
from raftcache.gateway.http.call import RouteCall
from raftcache.gateway.http.responses import HttpError

from .context import LiveContext

BODY_BYTES_MAX: Final = 4 * 1024

_ONE_OR_MORE: Final = range(1, 26)
_ANY: Final = range(26)
VERBS: Final[dict[str, Sequence[int]]] = {
    "kill": _ONE_OR_MORE,
    "stop": _ONE_OR_MORE,
    "start": _ANY,
    "pause": _ONE_OR_MORE,
    "resume": _ANY,
    "isolate": _ONE_OR_MORE,
    "partition": _ONE_OR_MORE,
    "slow": _ONE_OR_MORE,
    "lossy": _ONE_OR_MORE,
    "heal": _ANY,
    "transfer": (0, 1),
    "add": (0,),
    "remove": _ONE_OR_MORE,
}
"""The commands, and how many nodes each takes."""

LINK_FAULTS: Final = {"slow": ("--delay", "50ms"), "lossy": ("--drop", "20%")}
"""The commands that are `link` with these options."""

REMOTE: Final = ("transfer", "remove")
"""The commands that need no processes on this host."""


class Selection(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The body of a request."""

    nodes: list[str] = []
    """The nodes that the command is about; for `partition`, one of the sides. `slow` and `lossy`
    apply to all links of one node, or to the links between several."""


class Names(msgspec.Struct, frozen=True):
    """The names of all commands."""

    commands: list[str]


class Done(msgspec.Struct, frozen=True):
    """A command that has succeeded."""

    command: str


async def names(context: LiveContext, _: RouteCall) -> Names:
    """Return the names of the commands, to a client that may use them."""
    return Names(_names(context))


async def may_write(_: LiveContext, __: RouteCall) -> bool:
    """Confirm that a client may change keys. The role of the route keeps all others out."""
    return True


async def run(context: LiveContext, call: RouteCall) -> Done:
    """Run a command to its end; return it as it is typed in a terminal."""
    name = call.parameter("verb").decode("utf-8", "replace")
    if name not in _names(context):
        known = ", ".join(_names(context))
        raise HttpError(HTTPStatus.NOT_FOUND, f"there is no such command: use {known}")
    wanted = await call.document(Selection, BODY_BYTES_MAX, '{"nodes": ["n1"]}')
    arguments = _arguments(context, name, wanted.nodes)
    await context.command.run(arguments)
    return Done(f"{PROGRAM} {shlex.join(arguments)}")


def _names(context: LiveContext) -> list[str]:
    return list(REMOTE if context.settings.is_remote else VERBS)


def _arguments(context: LiveContext, name: str, chosen: Sequence[str]) -> list[str]:
    """Return the arguments of a command for these nodes."""
    present = [node.id for node in context.nodes]
    unknown = [node for node in chosen if node not in present]
    if unknown:
        raise HttpError(HTTPStatus.NOT_FOUND, f"there is no node {unknown[0]!r}")
    if len(chosen) not in VERBS[name]:
        limits = f"{min(VERBS[name])} to {max(VERBS[name])}"
        raise HttpError(HTTPStatus.BAD_REQUEST, f"`{name}` takes {limits} nodes")
    named = ",".join(chosen)
    rest = ",".join(node for node in present if node not in chosen)
    if name == "partition":
        if not rest:
            raise HttpError(HTTPStatus.BAD_REQUEST, "a partition needs nodes on both sides")
        return [name, f"{named}|{rest}"]
    if name in LINK_FAULTS:
        others = named if len(set(chosen)) > 1 else rest
        if not others:
            raise HttpError(HTTPStatus.BAD_REQUEST, "the only node has no links")
        return ["link", named, others, *LINK_FAULTS[name]]
    by_name = ["--by-name"] if name == "remove" else []
    return [name, *by_name, named] if chosen else [name]
