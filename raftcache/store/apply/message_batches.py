"""Packs the messages of a large commit into few changes; part of command version 8.

Publishing a message sets and then deletes the key of its channel, and gateways watch these keys. A
commit with many thousands of messages would overflow the history before a gateway has read them. A
*message batch* therefore stores many messages in the history as if they were one message. A watch
of all channels still gets a separate event for each message.
"""

from collections.abc import Iterable, Iterator
from typing import Final

import msgspec

from raftcache.common.formats.redis_databases import CHANNELS_PREFIX
from raftcache.common.process.progress import report_progress
from raftcache.store.model.records import DELETE, MESSAGE_BATCH, SET, Change, Record, Value
from raftcache.store.state.keyspace import Keyspace

BATCH_MESSAGES_MAX: Final = 100
BATCH_BYTES_MAX: Final = 256 * 1024

_decode: Final = msgspec.msgpack.Decoder(list[tuple[bytes, bytes]]).decode


def publish_message(keyspace: Keyspace, key: bytes, value: Value, kind: int = SET) -> None:
    """Set and delete the key of a channel."""
    rev = keyspace.store_rev + 1
    record = Record(value, rev, rev, 1)
    keyspace.place(key, record, keyspace.get(key), kind)
    keyspace.remove(key, record)


def publish_in_batches(keyspace: Keyspace, messages: list[tuple[bytes, Record]]) -> None:
    """Publish messages in order. Each message is given with the key of its channel."""
    for batch in _batches(messages):
        if len(batch) == 1:
            publish_message(keyspace, *batch[0])
        else:
            publish_message(keyspace, CHANNELS_PREFIX, msgspec.msgpack.encode(batch), MESSAGE_BATCH)
        report_progress()


def _batches(messages: Iterable[tuple[bytes, Record]]) -> Iterator[list[tuple[bytes, bytes]]]:
    batch: list[tuple[bytes, bytes]] = []
    used = 0
    for key, record in messages:
        if not isinstance(record.value, bytes):  # Subscribers never get a collection.
            continue
        size = len(key) + len(record.value)
        if batch and (len(batch) == BATCH_MESSAGES_MAX or used + size > BATCH_BYTES_MAX):
            yield batch
            batch, used = [], 0
        batch.append((key, record.value))
        used += size
    if batch:
        yield batch


def changes_in_batch(batch: Record | None) -> list[tuple[Change, Record | None]]:
    """Expand a message batch into individual changes, each paired with the resulting record."""
    assert batch is not None, "the deletion of a batch follows it in the history"
    assert isinstance(batch.value, bytes), "a batch is a string"
    report_progress()
    rev, messages = batch.mod_rev, _decode(batch.value)
    sets = [(Change(rev, key, None, SET), Record(value, rev, rev, 1)) for key, value in messages]
    return [*sets, *[(Change(rev, key, None, DELETE), None) for key in dict(messages)]]
