"""Controls the cluster from the live page: runs the commands of `bin/cluster`.

Only the names of present nodes come from the request, and no shell is involved.
"""

import shlex
from collections.abc import Sequence
from http import HTTPStatus
from typing import Final, NamedTuple

import msgspec
from aiohttp.web_response import Response

from ...process.program import PROGRAM
from ..access.roles import Role
from ..api.cluster_command import ClusterCommand
from ..api.routes import Content, Route
from ..http import responses
from ..http.call import Call
from ..http.responses import HttpError
from ..settings import NodeAddress, Settings
from .processes import ProcessWatch

BODY_BYTES_MAX: Final = 4 * 1024


class _Verb(NamedTuple):
    nodes_min: int
    nodes_max: int


_ANY: Final = 25
VERBS: Final = {
    "kill": _Verb(1, _ANY),
    "stop": _Verb(1, _ANY),
    "start": _Verb(0, _ANY),
    "pause": _Verb(1, _ANY),
    "resume": _Verb(0, _ANY),
    "isolate": _Verb(1, _ANY),
    "partition": _Verb(1, _ANY),
    "slow": _Verb(1, _ANY),
    "lossy": _Verb(1, _ANY),
    "heal": _Verb(0, _ANY),
    "transfer": _Verb(0, 1),
    "add": _Verb(0, 0),
    "remove": _Verb(1, _ANY),
}
"""The commands, and how many nodes each takes."""

LINK_FAULTS: Final = {"slow": ("--delay", "50ms"), "lossy": ("--drop", "20%")}
"""The commands that are `link` with these options."""

REMOTE: Final = ("transfer", "remove")
"""The commands that need no processes on this host."""


class Selection(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The body of a request."""

    nodes: list[str] = []
    """The nodes that the command is about; for `partition`, those on one side. `slow` and `lossy`
    apply to all links of one node, or to the links between several."""


class Names(msgspec.Struct, frozen=True):
    """The names of all commands."""

    commands: list[str]


class Done(msgspec.Struct, frozen=True):
    """A command that has succeeded."""

    command: str


class Commands:
    """Runs commands that change the cluster."""

    def __init__(
        self, command: ClusterCommand, settings: Settings, processes: ProcessWatch
    ) -> None:
        self._command = command
        self._processes = processes
        self._nodes: Sequence[NodeAddress] = settings.nodes
        names = REMOTE if settings.is_remote else VERBS.keys()
        self._verbs = {name: VERBS[name] for name in names}

    def use(self, nodes: Sequence[NodeAddress]) -> None:
        """Accept the names of these nodes."""
        self._nodes = nodes

    def routes(self) -> list[Route]:
        """Return the routes of the commands."""
        path = "/api/v1/command"
        return [
            Route(
                "GET",
                path,
                self.names,
                "List the commands",
                role=Role.ADMIN,
                responses={HTTPStatus.OK: Content("Their names.", type=Names)},
            ),
            Route(
                "POST",
                f"{path}/{{verb}}",
                self.run,
                "Run a command that changes the cluster",
                role=Role.ADMIN,
                body=Content("The nodes.", type=Selection, example={"nodes": ["n1"]}),
                responses={
                    HTTPStatus.OK: Content(
                        "The command as it is typed in a terminal.",
                        type=Done,
                        example={"command": f"{PROGRAM} kill n1"},
                    )
                },
            ),
        ]

    async def names(self, _: Call) -> Response:
        """Return the names of the commands, to a client that may use them."""
        return responses.document(Names(list(self._verbs)))

    async def run(self, call: Call) -> Response:
        """Run a command to its end; return it as it is typed in a terminal."""
        name = call.parameter("verb").decode("utf-8", "replace")
        verb = self._verbs.get(name)
        if verb is None:
            known = ", ".join(self._verbs)
            raise HttpError(HTTPStatus.NOT_FOUND, f"there is no such command: use {known}")
        wanted = await call.document(Selection, BODY_BYTES_MAX, '{"nodes": ["n1"]}')
        arguments = self._arguments(name, verb, wanted.nodes)
        with self._processes.killing(wanted.nodes if name == "kill" else ()):
            await self._command.run(arguments)
        return responses.document(Done(shlex.join([PROGRAM, *arguments])))

    def _arguments(self, name: str, verb: _Verb, chosen: Sequence[str]) -> list[str]:
        """Return the arguments of a command for these nodes."""
        present = [node.id for node in self._nodes]
        unknown = [node for node in chosen if node not in present]
        if unknown:
            raise HttpError(HTTPStatus.NOT_FOUND, f"there is no node {unknown[0]!r}")
        if not verb.nodes_min <= len(chosen) <= verb.nodes_max:
            limits = f"{verb.nodes_min} to {verb.nodes_max}"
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
