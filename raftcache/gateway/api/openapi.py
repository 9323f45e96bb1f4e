"""``/openapi.json``: a description of all routes, generated from their table (OpenAPI 3.1)."""

import functools
import re
from collections.abc import Iterable, Mapping, Sequence
from http import HTTPStatus
from typing import Any, Final

import msgspec

from raftcache.common.text.program import PROGRAM_NAME
from raftcache.gateway.access.roles import Role
from raftcache.gateway.http.call import RouteCall
from raftcache.gateway.http.responses import ErrorDocument, words_of
from raftcache.limits import KEY_BYTES_MAX

from .fences import FenceQuery
from .routes import JSON, Content, Route

Json = dict[str, Any]

_TAGS: Final[Json] = {
    "anyOf": [
        {"const": "*"},
        {"type": "string", "pattern": r'^((W/)?"[!#-~]*"(, ?(W/)?"[!#-~]*")*)?$'},
    ]
}
_REFERENCE: Final = "#/components/schemas/{name}"

PATH_PARAMETERS: Final[Mapping[str, Json]] = {
    "key": {
        "description": f"A key of 1 to {KEY_BYTES_MAX:,} bytes. A slash is written as %2F.",
        "schema": {"type": "string", "minLength": 1, "maxLength": KEY_BYTES_MAX},
        "example": "greeting",
    },
    "value": {
        "description": "The value, which is not empty. A slash is written as %2F.",
        "schema": {"type": "string", "minLength": 1},
        "example": "hello",
    },
    "id": {
        "description": "The name of a node.",
        "schema": {"type": "string", "pattern": "^[A-Za-z][A-Za-z0-9_-]{0,31}$"},
        "example": "n2",
    },
}
HEADERS: Final[Mapping[str, Json]] = {
    "If-Match": {
        "description": "Only if the key has one of these entity tags; `*`: only if it exists.",
        "schema": _TAGS,
        "example": '"5"',
    },
    "If-None-Match": {
        "description": "Only if the key has none of these entity tags; `*`: if it does not exist.",
        "schema": _TAGS,
        "example": '"4"',
    },
    "Last-Event-ID": {
        "description": "The `id` of the last event that was received: the stream continues after.",
        "schema": {"type": "string", "pattern": r"^[0-9]{1,18}$"},
        "example": "12",
    },
}


S = HTTPStatus

ERRORS: Final[Mapping[HTTPStatus, tuple[str, str]]] = {
    S.BAD_REQUEST: ("The path, a header or the body is malformed.", "the key is empty"),
    S.UNAUTHORIZED: ("The token is missing or wrong.", "send the token that `up` prints"),
    S.FORBIDDEN: (
        "The `Host` or `Origin` is foreign, or these routes are off.",
        "a page of another origin may not use this server",
    ),
    S.NOT_FOUND: ("There is no such key, node or file.", "there is no such key"),
    S.REQUEST_TIMEOUT: (
        "The request did not arrive in time.",
        "the body did not arrive in time",
    ),
    S.CONFLICT: (
        "The present state does not allow this change.",
        "the value is not an integer; nothing was changed",
    ),
    S.GONE: ("The state at this revision is no longer kept.", "revision 5 is no longer kept"),
    S.LENGTH_REQUIRED: ("The request has no body.", "the request has no body"),
    S.PRECONDITION_FAILED: (
        "A condition does not hold, or the lock of the fence is lost. Nothing was changed.",
        'the condition does not hold: the key is at "6" now',
    ),
    S.REQUEST_ENTITY_TOO_LARGE: ("The body or value is too long.", "the body is too long"),
    S.REQUEST_URI_TOO_LONG: (
        "The path or key is too long.",
        f"the key has {KEY_BYTES_MAX + 1} bytes: the maximum is {KEY_BYTES_MAX}",
    ),
    S.UNSUPPORTED_MEDIA_TYPE: (
        "The body has a `Content-Encoding`.",
        "a body is stored as it is sent: send it without Content-Encoding",
    ),
    S.EXPECTATION_FAILED: (
        "The `Expect` header is unknown.",
        "the only expectation here is 100-continue",
    ),
    S.REQUEST_HEADER_FIELDS_TOO_LARGE: (
        "A header is too long, or there are too many.",
        "a header is too long: it has at most 16384 bytes",
    ),
    S.INTERNAL_SERVER_ERROR: (
        "An error in the gateway or a node. A write may have taken effect.",
        "an error in the gateway: see its log; a write may have taken effect",
    ),
    S.BAD_GATEWAY: ("The cluster refused the request for an unknown reason.", "unknown error"),
    S.SERVICE_UNAVAILABLE: (
        "The cluster has no leader or is too busy. No key was changed: try again.",
        "no leader is known; nothing was changed",
    ),
    S.GATEWAY_TIMEOUT: (
        "No answer tells whether the write took effect. Read before you write again.",
        "no reply arrived; the write may have taken effect: read the key before you write again",
    ),
    S.INSUFFICIENT_STORAGE: (
        "The disk or the memory for data is full.",
        "the cache is full; nothing was changed",
    ),
}
"""For each status, its meaning and a message as an example."""

_ALWAYS: Final = {
    S.BAD_REQUEST,
    S.FORBIDDEN,
    S.REQUEST_URI_TOO_LONG,
    S.REQUEST_HEADER_FIELDS_TOO_LARGE,
    S.INTERNAL_SERVER_ERROR,
    S.BAD_GATEWAY,
    S.SERVICE_UNAVAILABLE,
}
_OF_BODIES: Final = {
    S.REQUEST_TIMEOUT,
    S.LENGTH_REQUIRED,
    S.REQUEST_ENTITY_TOO_LARGE,
    S.UNSUPPORTED_MEDIA_TYPE,
    S.EXPECTATION_FAILED,
}
_OF_WRITES: Final = {S.REQUEST_ENTITY_TOO_LARGE, S.GATEWAY_TIMEOUT, S.INSUFFICIENT_STORAGE}


def with_description(routes: Sequence[Route], *, needs_tokens: bool) -> list[Route]:
    """Return the given routes, and a route that describes them and itself.

    With ``needs_tokens``, every route with a role needs a token.
    """
    document = functools.cache(lambda: _document([*routes, own], needs_tokens=needs_tokens))

    async def get(_context: object, _: RouteCall) -> Json:
        return document()

    own: Route = Route(
        "GET",
        "/openapi.json",
        get,
        "Describe this interface",
        role=Role.READ,
        responses={HTTPStatus.OK: Content("An OpenAPI 3.1 document.")},
    )
    return [*routes, own]


def _document(routes: Sequence[Route], *, needs_tokens: bool) -> Json:
    """Return the OpenAPI document."""
    schemas = _schemas(routes)
    paths: dict[str, Json] = {}
    for route in routes:
        operation = _operation(route, schemas)
        if route.role is Role.ADMIN or (needs_tokens and route.role is not Role.NONE):
            operation["security"] = [{"token": []}]
            operation["responses"]["401"] = {"$ref": "#/components/responses/401"}
        paths.setdefault(route.path, {})[route.method.lower()] = operation
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "Raft Cache",
            "version": "1",
            "description": "A replicated key-value cache. All reads are linearizable.",
        },
        "paths": paths,
        "components": {
            "schemas": schemas,
            "responses": {str(status.value): _error(status) for status in ERRORS},
            "securitySchemes": {
                "token": {
                    "type": "http",
                    "scheme": "bearer",
                    "description": f"A token, as `{PROGRAM_NAME} up` explains.",
                }
            },
        },
    }


def _operation(route: Route, schemas: Json) -> Json:
    names = re.findall(r"\{(\w+)\}", route.path)
    operation: Json = {
        "operationId": "_".join(re.findall(r"\w+", route.summary.lower())),
        "summary": route.summary,
        "parameters": [
            *(_path_parameter(name) for name in names),
            *([] if route.query is None else _query(schemas[route.query.__name__])),
            *({"name": name, "in": "header", **HEADERS[name]} for name in route.headers),
        ],
        "responses": {
            **{str(status.value): _success(content) for status, content in route.responses.items()},
            **{
                str(status.value): {"$ref": f"#/components/responses/{status.value}"}
                for status in sorted(_errors_of(route))
            },
        },
    }
    if route.body is not None:
        body = {"description": route.body.description, "required": True}
        operation["requestBody"] = {**body, "content": _content(route.body)}
    return operation


def _errors_of(route: Route) -> set[HTTPStatus]:
    """Return the errors that a route can have."""
    found = {*_ALWAYS, *route.errors}
    if route.body is not None:
        found |= _OF_BODIES
    if route.method != "GET":
        found |= _OF_WRITES
    if route.role is Role.ADMIN:
        found |= {S.UNAUTHORIZED, S.CONFLICT}
    if "If-Match" in route.headers or (route.query and issubclass(route.query, FenceQuery)):
        found.add(S.PRECONDITION_FAILED)
    if "{" in route.path:
        found.add(S.NOT_FOUND)
    return found


def _path_parameter(name: str) -> Json:
    about = PATH_PARAMETERS.get(name, {"schema": {"type": "string"}})
    return {"name": name, "in": "path", "required": True, **about}


def _query(schema: Json) -> list[Json]:
    """Return the parameters that a schema of a query describes."""
    return [
        _query_parameter(name, field, is_required=name in schema.get("required", ()))
        for name, field in schema["properties"].items()
    ]


def _query_parameter(name: str, field: Json, *, is_required: bool) -> Json:
    # A parameter that may be left out can be None in Python, but not null in a URL.
    [present] = [variant for variant in field.get("anyOf", [field]) if variant != {"type": "null"}]
    schema = {key: value for key, value in present.items() if key != "contentEncoding"}
    about = {"description": schema.pop("description", "")}
    return {"name": name, "in": "query", "required": is_required, **about, "schema": schema}


def _success(content: Content) -> Json:
    found: Json = {"description": content.description}
    if content.media:
        found["content"] = _content(content)
    return found


def _content(content: Content) -> Json:
    about: Json = {}
    if content.type is not None:
        about["schema"] = {"$ref": _REFERENCE.format(name=content.type.__name__)}
    if content.example is not None:
        about["example"] = content.example
    return dict.fromkeys(content.media, about)


def _error(status: HTTPStatus) -> Json:
    meaning, message = ERRORS[status]
    example = ErrorDocument(message, words_of(status))
    return _success(Content(meaning, (JSON,), ErrorDocument, example))


def _schemas(routes: Iterable[Route]) -> Json:
    """Return the schemas of all types that the routes name."""
    types: list[Any] = [ErrorDocument]
    for route in routes:
        contents = [*route.responses.values(), *([route.body] if route.body else [])]
        types += [content.type for content in contents if content.type is not None]
        types += [route.query] if route.query is not None else []
    unique = list(dict.fromkeys(types))
    return msgspec.json.schema_components(unique, ref_template=_REFERENCE)[1]
