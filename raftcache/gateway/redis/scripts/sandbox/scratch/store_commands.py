"""Converts the operations of plans to the commands of the store, without encoding a request.

Plans have valid keys, and the store checks each action when it executes it. All other fields are
checked by the code that checks requests.
"""

from typing import Any, Final

import msgspec

from raftcache.client.raw import Condition, Operation
from raftcache.gateway.redis.commands.databases import Database, DatabaseContext
from raftcache.limits import STREAM_ENTRY_EXTRA_BYTES
from raftcache.operations import GetWire, Scalar
from raftcache.protocol.operations import OperationBuilder
from raftcache.protocol.refusals import FieldError
from raftcache.protocol.schema import OPERATION_WIRES
from raftcache.settings import Limits
from raftcache.store.collections.actions import ReadAction, WriteAction
from raftcache.store.collections.execute import stored_items
from raftcache.store.model.commands import (
    COMPARES_BY_FIELD,
    CollectionMove,
    CollectionPop,
    CollectionRead,
    CollectionWrite,
    Compare,
    Delete,
    Get,
    Group,
    RejectedOperation,
    Stat,
)

_WITH_ONLY_A_KEY: Final = {"get": Get, "stat": Stat, "delete": Delete}
_DECODERS: Final = {
    name: msgspec.msgpack.Decoder(wire[Scalar, bytes])  # type: ignore[index]
    for name, wire in OPERATION_WIRES.items()
}
"""While a decoder exists, msgspec keeps its analysis of the type, which ``convert`` needs too."""


class StoreCommands:
    """Builds commands for a cluster whose values have at most ``value_bytes``."""

    def __init__(self, value_bytes: int) -> None:
        self._value_bytes = value_bytes
        limits = Limits(value_bytes=value_bytes)
        self._builder = OperationBuilder(GetWire(key=b""), limits, json=False)
        self._check_length = Database(0, DatabaseContext(value_bytes)).checked

    def build(self, operation: Operation) -> Any:
        """Convert an operation, which is a dict, to the object that the store executes.

        For example, a ``collection_read`` operation becomes a :class:`CollectionRead`.

        Raises:
            LimitError: An element is too long.
        """
        name = operation["op"]
        if name == "collection_read":
            assert isinstance(operation["action"], ReadAction), "the operation is a read"
            return CollectionRead(operation["key"], operation.get("type"), operation["action"])
        if name == "collection":
            return self._collection_write(operation)
        if len(operation) == 2 and name in _WITH_ONLY_A_KEY:
            return _WITH_ONLY_A_KEY[name](operation["key"])
        if name == "group":
            compares = map(_compare, operation.get("compare", ()))
            return Group(tuple(compares), tuple(map(self.build, operation["do"])))
        try:
            return self._builder.build(msgspec.convert(operation, _DECODERS[name].type))
        except msgspec.ValidationError as error:
            return RejectedOperation("bad_request", str(error))
        except FieldError as error:
            return RejectedOperation(error.code, error.message)

    def _collection_write(self, operation: Operation) -> CollectionWrite:
        action = operation["action"]
        assert isinstance(action, WriteAction), "the operation is a write"
        extra_bytes = STREAM_ENTRY_EXTRA_BYTES if operation["type"] == "stream" else 0
        for items in stored_items(action):
            if items and max(map(len, items)) > self._value_bytes:
                self._check_length(max(items, key=len), extra_bytes)
        fields = operation["key"], operation["type"], action, operation.get("quiet", False)
        if "target" in operation:
            return CollectionMove(*fields, operation["target"], operation.get("left", False))
        if "others" in operation:
            return CollectionPop(*fields, tuple(operation["others"]), None, 0, False)
        return CollectionWrite(*fields)


def _compare(condition: Condition) -> Compare:
    assert condition["field"] != "count", "no plan has a condition on a range"
    kind = COMPARES_BY_FIELD.get(condition["field"], Compare)
    return kind(condition["key"], condition["field"], condition["cmp"], condition["to"])
