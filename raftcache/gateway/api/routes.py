"""The types of the table of routes (``route_table``), and the search in it."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from http import HTTPStatus
from typing import Any, Final

import msgspec

from raftcache.gateway.access.roles import Role
from raftcache.gateway.http.call import RouteCall
from raftcache.gateway.http.responses import HttpError

OK: Final = HTTPStatus.OK
JSON: Final = "application/json"
EVENTS: Final = ("text/event-stream",)
_KEYS: Final = "keys are at /api/v1/key/{key}"
_KEY: Final = "/api/v1/key/"
_SLASH: Final = "write a slash in a key as %2F"


class Content(msgspec.Struct, frozen=True):
    """The body of a request or response: its media types, and for JSON the type of the document.

    Without media types, there is no body.
    """

    description: str
    media: tuple[str, ...] = (JSON,)
    type: Any = None
    example: Any = None


class Route(msgspec.Struct, frozen=True):
    """One method of one path. A route for GET also serves HEAD.

    ``/openapi.json`` describes every route by these fields.
    """

    method: str
    path: str
    """The path; a segment such as ``{key}`` stands for any bytes, which are percent-decoded."""
    handler: Callable[[Any, RouteCall], Awaitable[object]]
    """The handler gets the context of the server (``context``), and the request. What it returns is
    sent as JSON, unless it is a response."""
    summary: str
    role: Role
    """The lowest role that may use the route; see ``access.guard``. Every route must state a
    role."""
    query: type[msgspec.Struct] | None = None
    """The parameters in the query: a field for each, with its type. None: there are none."""
    headers: tuple[str, ...] = ()
    """The names of the request headers that have a meaning here."""
    body: Content | None = None
    responses: Mapping[HTTPStatus, Content] = {}
    """The responses of successful requests."""
    errors: tuple[HTTPStatus, ...] = ()
    """The errors of this route, without the errors that follow from its other fields."""


class _Resource:
    """All routes of one path."""

    def __init__(self, segments: Sequence[str]) -> None:
        self._literals = [(n, text) for n, text in enumerate(segments) if text[:1] != "{"]
        self._names = [(n, text[1:-1]) for n, text in enumerate(segments) if text[:1] == "{"]
        self.routes: dict[str, Route] = {}

    def match(self, segments: Sequence[str]) -> bool:
        return all(segments[n] == text for n, text in self._literals)

    def parameters(self, segments: Sequence[str]) -> dict[str, str]:
        return {name: segments[n] for n, name in self._names}


class Router:
    """Finds the route of a request. ``advice`` says which paths exist, for other paths."""

    def __init__(self, routes: Sequence[Route], advice: str = _KEYS) -> None:
        self._advice = advice
        self._by_length: dict[int, dict[str, _Resource]] = {}
        for route in routes:
            segments = route.path.split("/")
            resources = self._by_length.setdefault(len(segments), {})
            resource = resources.setdefault(route.path, _Resource(segments))
            resource.routes[route.method] = route
            if route.method == "GET":
                resource.routes["HEAD"] = route

    def find(self, method: str, path: str) -> tuple[Route, dict[str, str]]:
        """Return the route and the parameters in the path, not yet decoded.

        Raises:
            HttpError: The path does not exist, or not with this method.
        """
        segments = path.split("/")
        for resource in self._by_length.get(len(segments), {}).values():
            if resource.match(segments):
                route = resource.routes.get(method)
                if route is None:
                    raise _other_method(path, list(resource.routes))
                return route, resource.parameters(segments)
        advice = self._advice
        if advice == _KEYS and path.startswith(_KEY):
            advice = _SLASH
        raise HttpError(HTTPStatus.NOT_FOUND, f"there is nothing here: {advice}")


def _other_method(path: str, allowed: Sequence[str]) -> HttpError:
    names = ", ".join(allowed)
    message = f"the methods here are {names}"
    if path.startswith(_KEY) and "GET" not in allowed:
        message += f"; {_SLASH}"
    return HttpError(HTTPStatus.METHOD_NOT_ALLOWED, message, headers={"Allow": names})
