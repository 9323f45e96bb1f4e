"""Serves the files of the live page, which are part of the package.

The page loads nothing from other servers, and its policy forbids browsers to do so.
"""

from hashlib import sha256
from http import HTTPStatus
from pathlib import Path
from typing import Final, NamedTuple

from aiohttp.web import Response

from raftcache.gateway.http import responses
from raftcache.gateway.http.call import RouteCall
from raftcache.gateway.http.header_fields import elements
from raftcache.gateway.http.responses import HttpError

FOLDER: Final = Path(__file__).parent / "static"
INDEX: Final = "index.html"
POLICY: Final = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
)
_TYPES: Final = {
    ".html": "text/html; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
}


class _File(NamedTuple):
    content: bytes
    headers: dict[str, str]


async def index(_context: object, call: RouteCall) -> Response:
    """Return the page."""
    return _answer(call, INDEX)


async def file(_context: object, call: RouteCall) -> Response:
    """Return a script, a style sheet or a picture of the page."""
    return _answer(call, call.parameter("file").decode("utf-8", "replace"))


def _answer(call: RouteCall, name: str) -> Response:
    found = _FILES.get(name)
    if found is None:
        raise HttpError(HTTPStatus.NOT_FOUND, "the page has no such file")
    if found.headers["ETag"] in elements(call.header("If-None-Match")):
        return responses.nothing(HTTPStatus.NOT_MODIFIED, found.headers)
    return responses.text(found.content, found.headers)


def _read(path: Path) -> _File:
    content = path.read_bytes()
    headers = {
        "Content-Type": _TYPES[path.suffix],
        "ETag": f'"{sha256(content).hexdigest()[:16]}"',
        "Cache-Control": "no-cache",
        "Content-Security-Policy": POLICY,
        "Referrer-Policy": "no-referrer",
    }
    return _File(content, headers)


_FILES: Final = {path.name: _read(path) for path in FOLDER.iterdir() if path.suffix in _TYPES}
"""The files of the page, read once."""
