"""Finds the queue to which a key belongs, and the keys with that queue's other jobs."""

import re
from collections.abc import Callable
from functools import cache
from typing import Final, NamedTuple, TypeAlias

from .libraries import LIBRARIES, Layout, StateKey

FirstElement: TypeAlias = Callable[[bytes], bytes | None]
"""Returns the first element of the key with this name, or None if the key does not exist."""

_LAYOUTS: Final = [layout for library in LIBRARIES for layout in library.layouts]
_PLACEHOLDER: Final = re.compile(rb"<(\w+)>")


class LibraryQueue(NamedTuple):
    """A queue of a library. The names of its ``keys`` have no placeholders."""

    layout: Layout
    keys: list[StateKey]


def library_queue_of(
    name: bytes, key_type: str, first_element: FirstElement
) -> LibraryQueue | None:
    """Return the queue to which a key belongs, or None if no library in use has such a key."""
    for layout in _LAYOUTS:
        # The main key comes last, because the names of other keys may extend its name.
        for key in reversed(layout.keys):
            match = _compile(key.name).fullmatch(name) if key.type == key_type else None
            if match and _is_in_use(layout, match, first_element):
                return LibraryQueue(layout, _keys_of(layout, _parts_of(match)))
    return None


def _parts_of(match: re.Match[bytes]) -> dict[bytes, bytes]:
    return {placeholder.encode(): text for placeholder, text in match.groupdict().items()}


def _keys_of(layout: Layout, parts: dict[bytes, bytes]) -> list[StateKey]:
    return [StateKey(key.state, key.type, _format_of(key.name) % parts) for key in layout.keys]


def _is_in_use(layout: Layout, match: re.Match[bytes], first_element: FirstElement) -> bool:
    if not layout.evidence:
        return True
    if layout.default_prefix and re.fullmatch(layout.default_prefix, match["prefix"]):
        return True
    parts = {**_parts_of(match), b"element": first_element(match.string) or b""}
    element = first_element(_format_of(layout.evidence) % parts)
    return element is not None and re.search(layout.evidence_element, element) is not None


@cache
def _compile(template: bytes) -> re.Pattern[bytes]:
    return re.compile(_PLACEHOLDER.sub(rb"(?P<\1>.*?)", re.escape(template)), re.DOTALL)


@cache
def _format_of(template: bytes) -> bytes:
    return _PLACEHOLDER.sub(rb"%(\1)b", template)
