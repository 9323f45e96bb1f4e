"""Checks the replies to operations on collections against the model store."""

from collections.abc import Iterator

from raftcache.client.requests.maps import Result

from ...generator import Fields
from ..invariants.model_collections import ModelCollection, execute
from ..invariants.model_store import ModelStore

_UNSET: Fields = dict.fromkeys(("members", "values", "scores", "numbers", "unmet"))
_UNSET |= {"updated": 0, "more": False}


def check_write(model: ModelStore, request: Fields, reply: Fields) -> None:
    """Check the reply to a write with a sequence number. It may have several operations."""
    expected = model.outcomes[request["session"], request["seq"]]
    found = list(_outcomes_in(reply))
    is_same = len(found) == len(expected) and all(map(_has, found, expected))
    assert is_same, f"a reply differs from the log: {expected}, not {reply}: {request}"


def check_read(model: ModelStore, request: Fields, reply: Fields) -> None:
    """Check that a read shows the collection at its revision."""
    rev = request.get("mod_rev") or reply["store_rev"]
    values = [
        event[3]
        for event in model.events
        if event[2] == request["key"].encode() and event[1] <= rev
    ]
    value = values[-1] if values else None
    if value is None or (isinstance(value, ModelCollection) and value.type == request["type"]):
        _, expected = execute(request["type"], value, request["action"])
        is_same = reply["ok"] and _has(reply, expected)
        assert is_same, f"a read differs from the log: {expected}, not {reply}: {request}"
    else:
        assert not reply["ok"], f"a read finds another type than {value!r}: {reply}"


def _outcomes_in(reply: Fields) -> Iterator[Fields]:
    if "members" in reply:
        yield reply
    for result in reply.get("results") or ():
        yield from _outcomes_in(result)


def _has(reply: Fields, outcome: Result) -> bool:
    return all(reply[name] == value for name, value in (_UNSET | outcome).items())
