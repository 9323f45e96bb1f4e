"""Reads the bodies of requests, within the limits for their length and time."""

import asyncio
from collections.abc import Callable, Sequence
from http import HTTPStatus

from aiohttp import HttpVersion11
from aiohttp.http_exceptions import HttpProcessingError
from aiohttp.web import BaseRequest, RequestPayloadError

from .header_fields import elements
from .responses import HttpError


class BodyReader:
    """Reads bodies of up to ``value_bytes``, each within ``seconds``."""

    def __init__(self, value_bytes: int, seconds: float) -> None:
        self.value_bytes = value_bytes
        self._seconds = seconds

    async def read(self, request: BaseRequest, bytes_max: int | None = None) -> bytes:
        """Read a body of at most ``bytes_max``, by default the maximum length of a value."""
        if bytes_max is None:
            return await self._read_up_to(request, self.value_bytes, value_too_large)
        return await self._read_up_to(request, bytes_max, _body_too_large)

    async def refuse(self, request: BaseRequest) -> None:
        """Refuse the body of a request whose route would ignore it, unless the body is empty."""
        await self._read_up_to(request, 0, _unexpected_body)

    async def _read_up_to(
        self, request: BaseRequest, bytes_max: int, refusal: Callable[[int], HttpError]
    ) -> bytes:
        """Read a body. If its announced length exceeds the limit, it is refused unread."""
        headers = request.headers
        codings = elements(headers.getall("Content-Encoding", ()))
        if any(coding.lower() != "identity" for coding in codings):
            raise HttpError(
                HTTPStatus.UNSUPPORTED_MEDIA_TYPE,
                "a body is stored as it is sent: send it without Content-Encoding",
                headers={"Accept-Encoding": "identity"},
            )
        if "Content-Range" in headers:
            raise HttpError(HTTPStatus.BAD_REQUEST, "a value can only be written as a whole")
        if "Content-Length" not in headers and "Transfer-Encoding" not in headers:
            raise HttpError(
                HTTPStatus.LENGTH_REQUIRED,
                "the request has no body: for an empty value, send Content-Length: 0",
            )
        if (request.content_length or 0) > bytes_max:
            raise refusal(bytes_max)
        if "Expect" in headers:
            _continue(request, elements(headers.getall("Expect")))
        if request.content.is_eof():
            return await _read(request, bytes_max, refusal)
        try:
            async with asyncio.timeout(self._seconds):
                return await _read(request, bytes_max, refusal)
        except TimeoutError:
            message = "the body did not arrive in time"
            raise HttpError(HTTPStatus.REQUEST_TIMEOUT, message, close=True) from None
        except (RequestPayloadError, HttpProcessingError, ConnectionError):
            message = "the body is malformed or incomplete"
            raise HttpError(HTTPStatus.BAD_REQUEST, message, close=True) from None


def value_too_large(bytes_max: int) -> HttpError:
    """Return the error for a value that is longer than ``bytes_max``."""
    return HttpError(
        HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
        f"the value is too long: at most {bytes_max} bytes are accepted here (the setting"
        " limits.value)",
        applied="no",
        close=True,
    )


def _body_too_large(bytes_max: int) -> HttpError:
    return HttpError(
        HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
        f"the body is too long: at most {bytes_max} bytes are accepted here",
        close=True,
    )


def _unexpected_body(_bytes_max: int) -> HttpError:
    return HttpError(
        HTTPStatus.BAD_REQUEST,
        "this route takes no body: send its parameters in the path or the query. To store a body,"
        " use PUT /api/v1/key/{key}, and write a slash in the key as %2F",
        applied="no",
    )


async def _read(request: BaseRequest, bytes_max: int, refusal: Callable[[int], HttpError]) -> bytes:
    parts = []
    size = 0
    while part := await request.content.readany():
        size += len(part)
        if size > bytes_max:
            raise refusal(bytes_max)
        parts.append(part)
    return parts[0] if len(parts) == 1 else b"".join(parts)


def _continue(request: BaseRequest, expectations: Sequence[str]) -> None:
    """Tell a client to send the body, if it waits for that."""
    if any(expectation.lower() != "100-continue" for expectation in expectations):
        raise HttpError(HTTPStatus.EXPECTATION_FAILED, "the only expectation here is 100-continue")
    if expectations and request.version >= HttpVersion11 and request.transport is not None:
        request.transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")
