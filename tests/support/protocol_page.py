"""The examples of the protocol documentation: requests and their replies, in order.

The replies are those of a new cluster. Values that vary between clusters (leader, term, times,
digests) are compared by type only.
"""

import json
import re
from collections.abc import Callable, Iterator
from typing import Any

import msgspec

from tests.support.paths import ROOT

DOCS = ROOT / "docs"
PAGE = DOCS / "reference/protocol.md"
PAGES = (PAGE, DOCS / "internals/gateway-protocol.md", DOCS / "internals/administration.md")
"""The examples of each page continue from the page before."""
BLOCK = re.compile(
    r"^```text exchange(?P<more>(?: \w+)*)\n(?P<text>.*?)^```$", re.MULTILINE | re.DOTALL
)
HEADER = ("node", "term", "leader")
"""Every reply has these fields and the id of its request. Only the first example shows them."""
ANYTHING = "…"
"""A placeholder that matches any value."""
VOLATILE = frozenset({"node", "term", "leader", "message", "digest", "at", "build", "cluster"})
AT_MOST = frozenset({"ttl_ms", "store_rev", "next_rev"})
"""A time is shown as it begins; a node that answers by itself may not have applied all yet."""
FILLED_LATER = frozenset({"hears"})
"""These objects are shown empty, as they are for the first seconds of a node."""


class Example(msgspec.Struct, frozen=True):
    """A request and the reply that the page promises."""

    request: dict[str, Any]
    reply: dict[str, Any]
    admin: bool
    """Whether it goes to the administration socket."""
    like: bool
    """Whether only the reply's fields and their kinds are promised."""

    @property
    def op(self) -> str:
        return str(self.request["op"])


def text() -> str:
    return "".join(page.read_text(encoding="utf-8") for page in PAGES)


def examples() -> list[Example]:
    found: list[Example] = []
    for block in BLOCK.finditer(text()):
        before, *parts = re.split(r"^([<>]) ", block["text"], flags=re.MULTILINE)
        signs, messages = "".join(parts[::2]), [json.loads(part) for part in parts[1::2]]
        assert re.fullmatch("(><)+", before + signs), f"each request has a reply: {block['text']}"
        admin, like = "admin" in block["more"], "like" in block["more"]
        for request, reply in zip(messages[::2], messages[1::2], strict=True):
            first = found[0].reply if found else reply
            header = {"id": request.get("id"), **{name: first[name] for name in HEADER}}
            found.append(Example(request, header | reply, admin=admin, like=like))
    return found


class SessionIds:
    """The ids that a cluster has given to the sessions of the page."""

    def __init__(self) -> None:
        self._given: dict[int, int] = {}

    def request_of(self, example: Example) -> dict[str, Any]:
        """Return the request of an example with the id in place of the one on the page."""
        session = example.request.get("session")
        return example.request | ({"session": self._given[session]} if session else {})

    def as_shown(self, example: Example, reply: dict[str, Any]) -> dict[str, Any]:
        """Return the reply with the id that is on the page."""
        if not reply.get("session"):
            return reply
        if example.op == "session_open":
            assert reply["session"] not in self._given.values(), "each session has its own"
            self._given[example.reply["session"]] = reply["session"]
        shown = {given: shown for shown, given in self._given.items()}
        return reply | {"session": shown[reply["session"]]}


def differences(example: Example, actual: dict[str, Any]) -> list[str]:
    """Return how a reply differs from the documented one."""
    return list(_differences(example.reply, actual, "", same_kind if example.like else same))


Compare = Callable[[str, Any, Any], bool]


def same(name: str, shown: Any, actual: Any) -> bool:
    """Tell whether a value is as shown, as far as it can be."""
    if name in VOLATILE:
        return same_kind(name, shown, actual)
    if name in AT_MOST and type(shown) is int and type(actual) is int:
        return 0 <= actual <= shown
    return type(shown) is type(actual) and bool(shown == actual)


def same_kind(_name: str, shown: Any, actual: Any) -> bool:
    """Tell whether two values are of one kind, as JSON has them: 1.0 may be written 1."""
    kinds = [float if type(value) is int else type(value) for value in (shown, actual)]
    return kinds[0] is kinds[1]


def _differences(shown: Any, actual: Any, place: str, compare: Compare) -> Iterator[str]:
    name = place.rpartition(".")[2]
    if shown == ANYTHING or (name in FILLED_LATER and shown == {} and isinstance(actual, dict)):
        return
    if isinstance(shown, dict) and isinstance(actual, dict) and shown.keys() == actual.keys():
        for key, value in shown.items():
            inner = same_kind if key in VOLATILE else compare
            yield from _differences(value, actual[key], f"{place}.{key}", inner)
    elif isinstance(shown, list) and isinstance(actual, list) and len(shown) == len(actual):
        for position, (one, other) in enumerate(zip(shown, actual, strict=True)):
            yield from _differences(one, other, f"{place}[{position}]", compare)
    elif isinstance(shown, dict | list) or not compare(name, shown, actual):
        yield f"{place or 'the reply'}: the page has {shown!r}, there is {actual!r}"
