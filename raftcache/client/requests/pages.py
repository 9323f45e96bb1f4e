"""Reads pages of a range. Values of recipes are left out, so a reply may leave no item."""

from typing import Any, TypeVar

from msgspec.structs import asdict, replace

from raftcache.errors import Undecodable

from . import maps
from .records import Item, Page, StrItem
from .specs import RequestSpec
from .steps import Steps

V = TypeVar("V")


def read(spec: RequestSpec[Page[V]]) -> Steps[Page[V]]:
    """Return the first page that has an item, or the last one. All are of one revision."""

    def with_reply(reply: maps.Result) -> tuple[Page[V], maps.Result]:
        return spec.read(reply), reply

    request: RequestSpec[Any] = replace(spec, read=with_reply)
    while True:
        page: Page[V]
        page, reply = yield request
        if page.items or not page.more or not reply["items"]:
            return page
        following = {"after": reply["items"][-1]["key"], "at_rev": page.at_rev}
        request = replace(request, fields={**spec.fields, **following})


def with_str_key(item: Item[V]) -> StrItem[V]:
    """Return an item with its key as a str.

    Raises:
        Undecodable: The key is not UTF-8.
    """
    try:
        return StrItem(**{**asdict(item), "key": item.key.decode()})
    except UnicodeDecodeError:
        message = f"the key {item.key!r} is not UTF-8 text: read it without as_str"
        raise Undecodable(message, key=item.key) from None
