"""Builds responses, and converts errors of the client library to HTTP errors.

An error is JSON of the form ``{"message", "status"}``, with the status as text.
Only status 504 means that a write may have taken effect.
"""

from collections.abc import Awaitable, Mapping
from http import HTTPStatus
from typing import TypeVar

import msgspec
from aiohttp.web import Response

from raftcache.client import DefiniteError, IndefiniteError, RequestError
from raftcache.errors import with_outcome

T = TypeVar("T")

RETRY_AFTER_SECONDS = 1
WRONG_VERSION = "a request line must end with HTTP/1.1"
UNKNOWN_TRANSFER_CODING = "the only transfer coding here is chunked"
_IN_DOUBT = "the write may have taken effect: read the key before you write again"
_COMMON = {"Server": "raftcache", "X-Content-Type-Options": "nosniff"}
_FRESH = {"Cache-Control": "no-store"}

_STATUS = {
    "too_large": HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
    "no_space": HTTPStatus.INSUFFICIENT_STORAGE,
    "over_quota": HTTPStatus.INSUFFICIENT_STORAGE,
    "bad_request": HTTPStatus.BAD_REQUEST,
    "wrong_type": HTTPStatus.CONFLICT,
    "out_of_range": HTTPStatus.CONFLICT,
    "compacted": HTTPStatus.GONE,
    "conflict": HTTPStatus.PRECONDITION_FAILED,
    "fenced": HTTPStatus.PRECONDITION_FAILED,
    "internal": HTTPStatus.INTERNAL_SERVER_ERROR,
    # Temporary:
    "no_leader": HTTPStatus.SERVICE_UNAVAILABLE,
    "not_leader": HTTPStatus.SERVICE_UNAVAILABLE,
    "unreachable": HTTPStatus.SERVICE_UNAVAILABLE,
    "overloaded": HTTPStatus.SERVICE_UNAVAILABLE,
    "timeout": HTTPStatus.SERVICE_UNAVAILABLE,
}
"""The status for each error code of the cluster if nothing was written. Other codes: 502."""

_WORDS = {
    HTTPStatus.REQUEST_ENTITY_TOO_LARGE: "Request Entity Too Large",
    HTTPStatus.REQUEST_URI_TOO_LONG: "Request-URI Too Long",
}
"""Status texts that differ between Python versions, because programs may compare them."""


class ErrorDocument(msgspec.Struct, frozen=True):
    """An error. Programs should use the number of the status."""

    message: str
    status: str


class HttpError(Exception):
    """An error response.

    ``close`` closes the connection after the response, so that the rest of the request is not read.
    With ``applied``, the message also tells whether a write has had an effect.
    """

    def __init__(
        self,
        status: HTTPStatus,
        message: str,
        *,
        headers: Mapping[str, str] | None = None,
        close: bool = False,
        applied: str = "",
    ) -> None:
        super().__init__(message)
        self.status = status
        self.message = with_outcome(message, applied, _IN_DOUBT if applied == "unknown" else "")
        self.headers = headers or {}
        self.close = close


def error_of(error: RequestError, *, is_read: bool) -> HttpError:
    """Convert an error of the client library to an HTTP error.

    A read changes nothing, so it can be repeated if its outcome is unknown.
    """
    if isinstance(error, IndefiniteError) and not is_read:
        applied = "yes" if error.applied == "yes" else "unknown"
        return HttpError(HTTPStatus.GATEWAY_TIMEOUT, error.reason, applied=applied)
    # The class itself stands for a code that this version does not know.
    code = "" if type(error) is DefiniteError else error.code
    status = _STATUS.get(code, HTTPStatus.BAD_GATEWAY)
    return HttpError(status, error.reason, applied="" if is_read else "no")


async def result_of(requested: Awaitable[T], *, is_read: bool = False) -> T:
    """Return the result of a request to the cluster, or raise its error as an ``HttpError``."""
    try:
        return await requested
    except RequestError as error:
        raise error_of(error, is_read=is_read) from error


def headers_of(status: HTTPStatus) -> dict[str, str]:
    """Return the headers of every error with this status.

    Without them, caches may store some errors, such as 404.
    """
    headers = {**_COMMON, **_FRESH, "Content-Type": "application/json"}
    if status in {HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.REQUEST_TIMEOUT}:
        headers["Retry-After"] = str(RETRY_AFTER_SECONDS)
    return headers


def words_of(status: HTTPStatus) -> str:
    """Return the text for a status."""
    return _WORDS.get(status, status.phrase)


def error_body(status: HTTPStatus, message: str) -> bytes:
    """Return an error as JSON, with a newline at the end."""
    return msgspec.json.encode(ErrorDocument(message, words_of(status))) + b"\n"


def error_answer(error: HttpError) -> Response:
    """Return the response for an error."""
    answer = Response(
        body=error_body(error.status, error.message),
        status=error.status,
        headers={**headers_of(error.status), **error.headers},
    )
    if error.close:
        answer.force_close()
    return answer


def text(body: bytes, headers: Mapping[str, str] = _FRESH) -> Response:
    """Return a text response."""
    return content(body, "text/plain; charset=utf-8", headers)


def content(body: bytes, kind: str, headers: Mapping[str, str] = _FRESH) -> Response:
    """Return a response with this content type."""
    # aiohttp leaves out the length 0 in a response to HEAD.
    own = {"Content-Type": kind, "Content-Length": str(len(body))}
    return Response(body=body, headers={**_COMMON, **own, **headers})


def document(value: object) -> Response:
    """Return a JSON response."""
    body = msgspec.json.encode(value) + b"\n"
    return Response(body=body, headers={**_COMMON, **_FRESH, "Content-Type": "application/json"})


def stream_headers(kind: str) -> dict[str, str]:
    """Return the headers of a response whose body is sent while it is produced.

    Without ``X-Accel-Buffering``, nginx would hold the body back until its buffer is full.
    """
    return {**_COMMON, **_FRESH, "Content-Type": kind, "X-Accel-Buffering": "no"}


def nothing(status: HTTPStatus, headers: Mapping[str, str] | None = None) -> Response:
    """Return a response without a body."""
    return Response(status=status, headers={**_COMMON, **(headers or {})})
