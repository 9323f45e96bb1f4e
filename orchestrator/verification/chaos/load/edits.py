"""Draws and sends the operations that derive values and deadlines, and groups and marks.

Their keys hold numbers, so that each operation can follow any other. They are sent as the protocol
has them, because the client has no methods for half of them.
"""

from collections.abc import Mapping
from random import Random
from typing import Any

from raftcache.client import Client
from raftcache.client.requests.routing import Kind
from raftcache.client.requests.specs import RequestSpec

from ...checker.history import Result
from ...generator import Fields
from .recording import as_text

_AS_THEY_ARE = ("found", "mod_rev", "created", "size", "copied", "changed", "mark", "succeeded")


def draw_edit(chance: Random, op: str, key: str, other: str, marks: Mapping[str, int]) -> Fields:
    """Return the fields of a request. ``marks`` has the marks that the client got last."""
    if op == "group":
        return _group(chance, key, other, marks)
    fields: dict[str, tuple[Fields, Fields]] = {
        "set": ({"value": str(chance.randrange(1_000))}, {}),
        "append": ({"value": str(chance.randrange(10))}, {"offset": chance.randrange(3)}),
        "incr_float": ({"by": chance.choice(("0.5", "-1.25", "3"))}, {}),
        "copy": ({"target": other}, {"move": True, "replace": False}),
        "set_deadline": (
            {"ttl_ms": chance.choice((None, 0, 1_000, 3_000))},
            {"if_ttl": chance.random() < 0.5, "only": chance.choice(("later", "earlier"))},
        ),
    }
    required, optional = fields.get(op, ({}, {}))
    chosen = {name: value for name, value in optional.items() if chance.random() < 0.25}
    return {"key": key, **required, **chosen}


def _group(chance: Random, key: str, other: str, marks: Mapping[str, int]) -> Fields:
    """Return a group on two keys. Its ``incr`` fails alone if it finds a fraction."""
    steps = []
    for op in chance.sample(("get", "set", "incr", "append", "copy", "incr_float"), 4):
        first, second = chance.sample((key, other), 2)
        steps.append({"op": op, **draw_edit(chance, op, first, second, marks)})
    if not marks or chance.random() < 0.5:
        return {"do": steps}
    marked, mark = chance.choice(list(marks.items()))
    return {"compare": [{"key": marked, "field": "mark", "cmp": "=", "to": mark}], "do": steps}


def send_edit(client: Client[bytes], op: str, request: Any) -> Result:
    """Send a request, and return its result for the history."""
    spec = RequestSpec(op, request, Kind.MUTATION, result_of_reply)
    return client._perform(spec, None)  # noqa: SLF001 - the client has no public method for it


def result_of_reply(reply: Mapping[str, Any]) -> Result:
    """Return the result in a reply of the protocol."""
    if not reply["ok"]:
        return Result(error=reply["error"])
    value = reply.get("value")
    return Result(
        value=None if value is None else as_text(str(value) if isinstance(value, int) else value),
        results=tuple(map(result_of_reply, reply.get("results", ()))),
        **{name: reply[name] for name in _AS_THEY_ARE if name in reply},
    )
