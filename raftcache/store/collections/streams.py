"""Adds entries to streams. An ID is a time and a sequence number, in 16 bytes that sort by both."""

from struct import Struct as Packer
from typing import Final

from .actions import AddEntry
from .outcome import Outcome, Unmet
from .removals import remove_range
from .sorted_tree import with_value
from .values import Collection

ID_PART_MAX: Final = 2**64 - 1
_ID: Final = Packer(">QQ")

pack_id: Final = _ID.pack
unpack_id: Final = _ID.unpack


def add_entry(collection: Collection, action: AddEntry) -> tuple[Collection, Outcome]:
    """Append an entry to a stream."""
    if action.if_exists and not collection.exists:
        return collection, collection.outcome()
    entry_id = _next_id(collection.last_id or pack_id(0, 0), action)
    if not isinstance(entry_id, bytes):
        return collection, collection.outcome(unmet=entry_id)
    root, _ = with_value(collection.root, entry_id, action.value)
    after = Collection(
        collection.type, root, None, entry_id, collection.groups, collection.removals
    )
    if action.trim is not None:
        after, _ = remove_range(after, action.trim)
    return after, after.outcome(1)


def _next_id(last_id: bytes, action: AddEntry) -> bytes | Unmet:
    last_ms, last_sequence = unpack_id(last_id)
    if last_ms == last_sequence == ID_PART_MAX:
        return "ids_exhausted"
    if action.at_least and action.time_ms <= last_ms:
        return (int.from_bytes(last_id) + 1).to_bytes(_ID.size)
    sequence = action.sequence
    if sequence is None:
        sequence = last_sequence + 1 if action.time_ms == last_ms else 0
    if sequence > ID_PART_MAX or (action.time_ms, sequence) <= (last_ms, last_sequence):
        return "id_too_small"
    return pack_id(action.time_ms, sequence)
