"""What both formats share: a key with its value and time to live, and the checks of these."""

import base64
import re
from collections.abc import Callable
from difflib import get_close_matches
from functools import lru_cache
from typing import TypeAlias

import msgspec

from raftcache.client.requests.recipe_keys import queue_of
from raftcache.limits import KEY_BYTES_MAX, TTL_MS_MAX

from ....units import parse_duration_ms
from .numbers import plain_number
from .parts import Part

_NUMBER = re.compile(r"[0-9]+(\.[0-9]+)?")
_LIKE_A_TTL = re.compile("ttl|expir|time_to_live|lifetime|timeout")
_LIKE_AN_ENCODING = re.compile("b(ase)?_?64")

Warn: TypeAlias = Callable[[str], object]
"""Takes a sentence about a part of a file that is left out."""


class Row(msgspec.Struct, frozen=True, order=True, gc=False):
    """A key in a file, or a part of a key that has a collection."""

    key: bytes
    value: bytes
    ttl_ms: int | None = None
    line: int = 0
    """Where the row begins in the file that was read."""
    part: Part | None = None
    """Elements in the place of the value."""

    @property
    def is_last(self) -> bool:
        """Whether the row completes its key."""
        return self.part is None or self.part.is_last

    @property
    def size(self) -> int:
        """The bytes of the key, and of the value or the elements."""
        return len(self.key) + (self.part.size if self.part else len(self.value))

    @property
    def queue(self) -> bytes:
        """The prefix of the work queue that the key belongs to; empty: none."""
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
    """Parse the two fields for a time to live; an empty field is missing. ``ttl`` is in seconds.

    Raises:
        ValueError: both are given, or one is invalid.
    """
    if ttl_ms and ttl:
        raise ValueError("there is both a ttl and a ttl_ms; use one of them")
    text, unit = (ttl_ms, "ms") if ttl_ms else (ttl, "s")
    if not text or text.lower() == "never":
        return None
    number = text if _NUMBER.fullmatch(text) else plain_number(text, unit)
    try:
        return parse_duration_ms(text if number is None else number + unit)
    except ValueError as error:
        raise ValueError(f"the time to live is invalid: {error}") from None


def normal_name(name: str) -> str:
    """Return the name of a column or a field in lowercase, with underscores between its words."""
    return re.sub(r"[ -]", "_", name.strip().lower())


@lru_cache(maxsize=1_000)
def may_be_meant(name: str, known: tuple[str, ...]) -> bool:
    """Return whether an unknown column or field may be a wrong name for one of the ``known``.

    It must not be left out then, because keys could lose their times to live or be decoded wrongly.
    """
    name = normal_name(re.sub(r"(?<=[a-z])(?=[A-Z][a-z])", "_", name))  # as in timeToLive
    if _LIKE_AN_ENCODING.search(name) or _LIKE_A_TTL.search(name):
        return True
    of_similar_length = [other for other in known if abs(len(other) - len(name)) <= 1]
    return bool(get_close_matches(name, of_similar_length, cutoff=0.65))


def to_base64(data: bytes) -> str:
    """Encode bytes that are no text."""
    return base64.b64encode(data).decode("ascii")


def from_base64(text: str, name: str) -> bytes:
    """Decode the field ``name``; raise ``ValueError`` if it is invalid."""
    try:
        return base64.b64decode(text, validate=True)
    except ValueError:
        raise ValueError(f"the {name} is not valid base64") from None
