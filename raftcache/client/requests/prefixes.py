"""Moves a request into a namespace: adds a prefix to its keys, and removes it in the reply."""

from typing import Final, TypeVar

from msgspec.structs import replace

from .codec import Fields
from .records import WholeKeyFields
from .specs import RequestSpec

T = TypeVar("T")

_KEYS: Final = frozenset({"key", "target", "prefix", "start", "end", "after"})
_LISTS: Final = frozenset({"ops", "compare", "then", "else"})


def within(prefix: bytes, spec: RequestSpec[T]) -> RequestSpec[T]:
    """Return the same request for the keys that begin with ``prefix``."""

    def read(reply: Fields) -> T:
        if "items" in reply:
            items = [{**item, "key": item["key"][len(prefix) :]} for item in reply["items"]]
            reply = {**reply, "items": items}
        return spec.read(reply)

    return replace(spec, fields=with_prefix(prefix, spec.fields), read=read)


def with_prefix(prefix: bytes, fields: Fields) -> Fields:
    """Return the fields of a request with ``prefix`` before each key."""
    moved = {**fields}
    for name, value in fields.items():
        if name in _KEYS:
            moved[name] = prefix + value
        elif name in _LISTS:
            moved[name] = [with_prefix(prefix, one) for one in value]
        elif name == "fence" and not isinstance(value, WholeKeyFields):
            moved[name] = with_prefix(prefix, value)
    return moved
