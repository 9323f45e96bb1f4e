"""What the handler of a route receives: a request with its parameters, and its body on demand."""

from collections.abc import Callable, Mapping
from http import HTTPStatus
from typing import Any, TypeVar

import msgspec
from aiohttp.web import BaseRequest

from .bodies import BodyReader
from .json_text import read_document
from .preconditions import Conditions, parse_conditions
from .responses import HttpError
from .urls import decoded

T = TypeVar("T")


class RouteCall(msgspec.Struct):
    """One request for a route.

    ``query`` is an instance of the route's type ``query``, or None if the route has none.
    ``admit`` checks again whether the client may use the route.
    """

    request: BaseRequest
    _path: Mapping[str, str]
    query: Any
    _bodies: BodyReader
    admit: Callable[[], None]

    def parameter(self, name: str) -> bytes:
        """Return a parameter of the path, percent-decoded.

        Raises:
            HttpError: The percent-encoding is malformed.
        """
        return decoded(self._path[name])

    def header(self, name: str) -> list[str]:
        """Return all lines of a request header."""
        return self.request.headers.getall(name, [])

    def conditions(self) -> Conditions:
        """Return the conditions of the request (If-Match and If-None-Match)."""
        return parse_conditions(self.header("If-Match"), self.header("If-None-Match"))

    async def body(self, bytes_max: int | None = None) -> bytes:
        """Read the body: at most ``bytes_max``, or the maximum length of a value."""
        return await self._bodies.read(self.request, bytes_max)

    async def document(self, kind: type[T], bytes_max: int, example: str) -> T:
        """Read a JSON body of this type; ``example`` is shown if it is another.

        Raises:
            HttpError: The body is not JSON or has another type.
        """
        body = await self.body(bytes_max)
        try:
            return read_document(body, kind)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            message = f"expected a body such as {example}: {error}"
            raise HttpError(HTTPStatus.BAD_REQUEST, message) from None
