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
                parts = match.groupdict()
                keys = [each._replace(name=_fill(each.name, parts)) for each in layout.keys]
                return LibraryQueue(layout, keys)
    return None


def _is_in_use(layout: Layout, match: re.Match[bytes], first_element: FirstElement) -> bool:
    if not layout.evidence:
        return True
    if layout.default_prefix and re.fullmatch(layout.default_prefix, match["prefix"]):
        return True
    parts = {**match.groupdict(), "element": first_element(match.string) or b""}
    element = first_element(_fill(layout.evidence, parts))
    return element is not None and re.search(layout.evidence_element, element) is not None


@cache
def _compile(template: bytes) -> re.Pattern[bytes]:
    return re.compile(_PLACEHOLDER.sub(rb"(?P<\1>.*?)", re.escape(template)), re.DOTALL)


def _fill(template: bytes, parts: dict[str, bytes]) -> bytes:
    return _PLACEHOLDER.sub(lambda placeholder: parts[placeholder[1].decode()], template)
