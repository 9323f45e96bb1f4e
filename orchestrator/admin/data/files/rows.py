"""What both formats share: a key with its value and time to live, and the checks of these."""

import base64
import re
from collections.abc import Callable
from typing import NamedTuple, TypeAlias

from raftcache.client.requests.recipe_keys import queue_of
from raftcache.limits import KEY_BYTES_MAX, TTL_MS_MAX

from ....units import parse_duration_ms
from .parts import Part

_NUMBER = re.compile(r"[0-9]+(\.[0-9]+)?")

Warn: TypeAlias = Callable[[str], object]
"""Takes a sentence about a part of a file that is left out."""


class Row(NamedTuple):
    """A key in a file, or a part of one that has a collection."""

    key: bytes
    value: bytes
    ttl_ms: int | None = None
    line: int = 0
    """Where it begins in the file that was read."""
    part: Part | None = None
    """Elements in the place of the value."""

    @property
    def is_last(self) -> bool:
        """Whether it completes its key."""
        return self.part is None or self.part.end == self.part.length

    @property
    def size(self) -> int:
        """The bytes of the key, and of the value or the elements."""
        return len(self.key) + sum(map(len, self.part.strings) if self.part else [len(self.value)])

    @property
    def queue(self) -> bytes:
        """The prefix of the work queue that it belongs to; empty: none."""
        return b"" if self.part else queue_of(self.key)


class BadLine(Exception):  # noqa: N818 - named for the fact
    """A file has a mistake."""

    def __init__(self, line: int, reason: object) -> None:
        if isinstance(reason, UnicodeError):
            reason = "the text is in another encoding: save it as UTF-8, or use --encoding cp1252"
        super().__init__(f"line {line}: {reason}")


def checked_row(key: bytes, value: bytes, ttl_ms: int | None, line: int) -> Row:
    """Return a row; raise ``ValueError`` if no cluster would accept it."""
    if not 0 < len(key) <= KEY_BYTES_MAX:
        raise ValueError(f"the key has {len(key):,} bytes; it needs 1 to {KEY_BYTES_MAX:,}")
    if ttl_ms is not None and not 0 < ttl_ms <= TTL_MS_MAX:
        raise ValueError(
            "a time to live is from 1 ms to 100 years; a key that does not expire has none"
        )
    return Row(key, value, ttl_ms, line)


def ttl_ms_of(ttl_ms: str, ttl: str) -> int | None:
    """Parse the two fields for a time to live; an empty one is missing. ``ttl`` is in seconds.

    Raises:
        ValueError: both are given, or one is invalid.
    """
    if ttl_ms and ttl:
        raise ValueError("there is both a ttl and a ttl_ms; use one of them")
    text, unit = (ttl_ms, "ms") if ttl_ms else (ttl, "s")
    if not text or text.lower() == "never":
        return None
    try:
        return parse_duration_ms(text + unit if _NUMBER.fullmatch(text) else text)
    except ValueError as error:
        raise ValueError(f"the time to live is invalid: {error}") from None


def to_base64(data: bytes) -> str:
    """Encode bytes that are no text."""
    return base64.b64encode(data).decode("ascii")


def from_base64(text: str, name: str) -> bytes:
    """Decode the field ``name``; raise ``ValueError`` if it is invalid."""
    try:
        return base64.b64decode(text, validate=True)
    except ValueError:
        raise ValueError(f"the {name} is not valid base64") from None
