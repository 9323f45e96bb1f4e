"""Converts the requests on collections to commands and queries.

An action is encoded as the same array in a request and in the log. JSON uses base64 for bytes.
"""

from collections.abc import Callable
from typing import Any, Final

import msgspec
from msgspec import UNSET

from raftcache.limits import STREAM_ENTRY_EXTRA_BYTES
from raftcache.operations import HELD_PREFIX, CollectionReadWire, CollectionWire
from raftcache.store.collections.actions import CollectionType, Pop, ReadAction, Remove, WriteAction
from raftcache.store.collections.execute import check, stored_items
from raftcache.store.collections.outcome import RefusedActionError
from raftcache.store.model.commands import (
    CollectionMove,
    CollectionPop,
    CollectionRead,
    CollectionReturn,
    CollectionWrite,
)

from .fields import key_of, operations_of, revision_of
from .refusals import FieldError
from .schema import UNDECODABLE
from .whole_numbers import decode_with_floats

_DECODERS: Final = {
    (writes, json): (msgspec.json if json else msgspec.msgpack)
    .Decoder(WriteAction if writes else ReadAction)
    .decode
    for writes in (False, True)
    for json in (False, True)
}


def collection_read(wire: CollectionReadWire[Any, Any], *, json: bool) -> CollectionRead:
    """Convert a ``collection_read`` request to a query."""
    key = key_of(wire.key, json=json)
    action = _action(wire.action, wire.type, writes=False, json=json)
    reader = None if wire.reader is UNSET else wire.reader
    mod_rev = revision_of(wire.mod_rev, json=json, name="mod_rev")
    return CollectionRead(key, wire.type, action, reader, mod_rev, wire.last)


def collection_write(
    wire: CollectionWire[Any, Any],
    session: int | None,
    check_length: Callable[[bytes, int], object],
    *,
    json: bool,
) -> CollectionWrite | CollectionReturn:
    """Convert a ``collection`` request to a command.

    ``check_length`` is called with the longest element, and with the number of bytes by which that
    element may exceed ``limits.value``.
    """
    if wire.give_back:
        if wire.action:
            raise FieldError("bad_request", "`give_back` excludes `action`")
        return CollectionReturn(_held_key(wire.key, json=json, name="key"))
    key = _written_key(wire.key, json=json, name="key")
    if not wire.action or wire.type is UNSET:
        raise FieldError("bad_request", "`collection` needs `type` and `action`")
    action = _action(wire.action, wire.type, writes=True, json=json)
    extra_bytes = STREAM_ENTRY_EXTRA_BYTES if wire.type == "stream" else 0
    for items in filter(None, stored_items(action)):
        check_length(max(items, key=len), extra_bytes)
    if wire.others or wire.hold:
        return _pop(wire, CollectionWrite(key, wire.type, action, wire.quiet), session, json=json)
    if wire.target is UNSET:
        return CollectionWrite(key, wire.type, action, wire.quiet)
    is_of_list = wire.type == "list" and type(action) is Pop and action.count == 1
    is_of_set = wire.type == "set" and type(action) is Remove and len(action.members) == 1
    if not ((is_of_list and action.returns) or is_of_set):
        message = (
            "`target` needs an action that pops one element of a list, or removes one of a set"
        )
        raise FieldError("bad_request", message)
    target = _written_key(wire.target, json=json, name="target")
    return CollectionMove(key, wire.type, action, wire.quiet, target, wire.left)


def _pop(
    wire: CollectionWire[Any, Any], write: CollectionWrite, session: int | None, *, json: bool
) -> CollectionPop:
    action = write.action
    is_pop = type(action) is Pop and action.returns and write.collection_type in {"list", "zset"}
    if not is_pop or wire.target is not UNSET:
        message = "`others` and `hold` need a pop from a list or a sorted set, without `target`"
        raise FieldError("bad_request", message)
    raws = operations_of(wire.others or UNSET, json=json, name="others")
    others = tuple([_written_key(raw, json=json, name="others") for raw in raws])
    fields = write.key, write.collection_type, action, write.quiet, others
    if not wire.hold:
        return CollectionPop(*fields, None, 0, False)
    if session is None:
        raise FieldError("bad_request", "`hold` needs `session`: the session that owns the key")
    hold = _held_key(wire.hold, json=json, name="hold")
    return CollectionPop(*fields, hold, session, wire.drop)


def _written_key(raw: Any, *, json: bool, name: str) -> bytes:
    key = key_of(raw, json=json, name=name)
    if key.startswith(HELD_PREFIX):
        raise FieldError("bad_request", f"`{name}` must not begin with {HELD_PREFIX.decode()}")
    return key


def _held_key(raw: Any, *, json: bool, name: str) -> bytes:
    key = key_of(raw, json=json, name=name)
    if not key.startswith(HELD_PREFIX):
        raise FieldError("bad_request", f"`{name}` must begin with {HELD_PREFIX.decode()}")
    return key


def _action(raw: msgspec.Raw, kind: CollectionType | None, *, writes: bool, json: bool) -> Any:
    try:
        try:
            action = _DECODERS[writes, json](raw)
        except msgspec.ValidationError:
            action = decode_with_floats(raw, WriteAction if writes else ReadAction, json=json)
        if json:  # JSON integers can exceed the 64 bits that the log supports.
            msgspec.msgpack.encode(action)
        check(kind, action)
    except UNDECODABLE as error:
        what = "changes" if writes else "reads"
        message = f"`action` must be an action that {what} a collection: {error}"
        raise FieldError("bad_request", message) from None
    except RefusedActionError as refused:
        raise FieldError(refused.code, f"`action`: {refused}") from None
    return action
