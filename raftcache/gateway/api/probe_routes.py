"""Routes for process managers and load balancers. They need no token, so they give no details."""

import asyncio
from collections.abc import Callable

from aiohttp.web_response import Response

from ...client import AsyncClient, RequestError
from ..http import responses
from ..http.call import Call
from ..http.responses import HttpError, error_of

_READY_KEY = b"\0ready"
"""Reading this key needs a leader and a majority. It does not have to exist."""


class ProbeRoutes:
    """Answers probes. ``check_tokens`` raises an error if no client could be admitted."""

    def __init__(
        self, client: AsyncClient, seconds: float, check_tokens: Callable[[], None]
    ) -> None:
        self._client = client
        self._seconds = seconds
        self._check_tokens = check_tokens
        self._read: asyncio.Task[RequestError | None] | None = None

    def use(self, client: AsyncClient) -> None:
        """Use this client for new requests."""
        self._client = client

    async def health(self, _: Call) -> Response:
        """Return 200 if this process works, whatever the state of the cluster."""
        return responses.text(b"ok\n")

    async def ready(self, _: Call) -> Response:
        """Return 200 if a key can be read. Concurrent probes share one read."""
        self._check_tokens()
        if self._read is None or self._read.done():
            self._read = asyncio.create_task(self._try_to_read())
        if error := await asyncio.shield(self._read):
            message = "the cluster does not serve requests: /api/v1/cluster shows its nodes"
            raise HttpError(error_of(error, is_read=True).status, message)
        return responses.text(b"ready\n")

    async def close(self) -> None:
        """End a read that is under way."""
        if self._read is not None:
            self._read.cancel()
            await asyncio.gather(self._read, return_exceptions=True)

    async def _try_to_read(self) -> RequestError | None:
        try:
            await self._client.get_record(_READY_KEY, timeout=self._seconds)
        except RequestError as error:
            return error
        return None
