"""Decodes the parts of a URL.

Keys are bytes. Each segment of the path is percent-decoded separately, so a key can contain a slash
or any other byte (``%2F``, ``%00``, ``%FF``).
"""

import re
from http import HTTPStatus
from typing import Final
from urllib.parse import unquote_to_bytes

from ...limits import KEY_BYTES_MAX, TTL_MS_MAX
from .responses import HttpError

_UNITS_MS: Final = {"ms": 1, "s": 1_000, "m": 60_000, "h": 3_600_000}
_TTL = re.compile(r"([0-9]{1,15})(ms|s|m|h)", re.ASCII)
_BROKEN_PERCENT = re.compile(r"%(?![0-9A-Fa-f]{2})")
_ABSOLUTE = re.compile(r"http://([^/?#]*)(.*)", re.IGNORECASE | re.DOTALL)


def split_absolute(raw: str) -> tuple[str | None, str]:
    """Split a target in absolute form, as sent to proxies, into its host and path."""
    found = None if raw.startswith("/") else _ABSOLUTE.fullmatch(raw)
    if found is None:
        return None, raw
    return found[1], found[2] if found[2].startswith("/") else f"/{found[2]}"


def seconds_of(ttl: str) -> float:
    """Return the seconds of a time to live such as ``30s``.

    Raises:
        HttpError: It is malformed, 0 or longer than 100 years.
    """
    found = _TTL.fullmatch(ttl)
    if found is None:
        raise HttpError(
            HTTPStatus.BAD_REQUEST,
            "?ttl= needs a whole number of ms, s, m or h, as in ?ttl=30s",
        )
    milliseconds = int(found[1]) * _UNITS_MS[found[2]]
    if not 1 <= milliseconds <= TTL_MS_MAX:
        raise HttpError(HTTPStatus.BAD_REQUEST, "a time to live must be from 1 ms to 100 years")
    return milliseconds / 1_000


def checked_key(key: bytes) -> bytes:
    """Return a key if its length is allowed.

    Raises:
        HttpError: It is empty or too long.
    """
    if not key:
        message = f"the key is empty: it must have 1 to {KEY_BYTES_MAX} bytes"
        raise HttpError(HTTPStatus.BAD_REQUEST, message)
    if len(key) > KEY_BYTES_MAX:
        raise HttpError(
            HTTPStatus.REQUEST_URI_TOO_LONG,
            f"the key has {len(key)} bytes: the maximum is {KEY_BYTES_MAX}",
        )
    return key


def checked_prefix(prefix: bytes) -> bytes:
    """Return a prefix of keys if its length is allowed.

    Raises:
        HttpError: It is too long.
    """
    return checked_key(prefix) if prefix else prefix


def decoded(segment: str) -> bytes:
    """Return a percent-decoded part of a URL.

    Raises:
        HttpError: A percent sign is not followed by two hexadecimal digits.
    """
    if "%" not in segment and segment.isascii():
        return segment.encode()
    if _BROKEN_PERCENT.search(segment):
        raise HttpError(
            HTTPStatus.BAD_REQUEST, "a percent sign must be followed by two hexadecimal digits"
        )
    return unquote_to_bytes(segment.encode("utf-8", "surrogateescape"))
