"""Adds entries to a stream, and reads them in a consumer group, for ``checker.consumer_group``."""

import itertools
import time
from collections.abc import Sequence
from contextlib import closing
from random import Random
from typing import Any, Final

from raftcache.errors import IndefiniteError

from ...checker.consumer_group import Acknowledgement, DeliveryKind, EntryDelivery, GroupHistory
from ...checker.redis_jobs import Sent
from ..load.redis_connection import RedisConnection, Words
from .job_clients import send_recorded

STREAM: Final = "orders"
GROUP: Final = "workers"
READ_MAX: Final = 5
ABANDONED_SHARE: Final = 0.2
"""Consumers leave this share of their entries pending."""
IDLE_MS: Final = 1_000
"""A pending entry is claimed after this time."""
_PADDING: Final = bytes(200)
_CLAIMING: Final = "claiming"
_LEAVING: Final = "leaving"
_START: Final = b"0-0"


class ConsumerGroup:
    """Sends and records the commands of all producers and consumers."""

    def __init__(self) -> None:
        self.history = GroupHistory()
        self._numbers = itertools.count(1)
        self._consumers: dict[RedisConnection, str] = {}

    def create(self, connection: RedisConnection) -> None:
        """Create the stream with its group and a first entry. This needs free memory."""
        connection.send(("XGROUP", "CREATE", STREAM, GROUP, 0, "MKSTREAM"))
        self.add(connection)

    def add(self, connection: RedisConnection) -> None:
        """Add one entry."""
        name = f"entry{next(self._numbers)}"
        sent = Sent(is_element=True, is_message=False, sent_s=time.monotonic())
        self.history.sent[name] = sent
        send_recorded(connection, sent, ("XADD", STREAM, "*", name, _PADDING))

    def consume(self, connection: RedisConnection, chance: Random) -> None:
        """Usually process new entries. Otherwise leave during a read, or claim and trim."""
        number = chance.random()
        if number < 0.7:
            self._process_new_entries(connection, chance)
        elif number < 0.8:
            self._read_and_leave(connection, chance)
        else:
            self._process_idle_entries(connection, IDLE_MS)
            _trim(connection)

    def drain(self, connection: RedisConnection) -> None:
        """Process all remaining entries, after the other clients have stopped."""
        self._read(connection, _CLAIMING, "new")
        for _ in range(2):  # The second pass finds any entry whose acknowledgement had no effect.
            self._process_idle_entries(connection, 0)

    def _process_new_entries(self, connection: RedisConnection, chance: Random) -> None:
        """Read and acknowledge entries. After a failed read, continue as a new consumer."""
        consumer = self._consumers.pop(connection, None) or f"consumer{next(self._numbers)}"
        waits: tuple[Words, ...] = ((), ("BLOCK", 50), ("BLOCK", 1_000))
        options = ("COUNT", chance.randint(1, READ_MAX), *chance.choice(waits))
        ids = self._read(connection, consumer, "new", options)
        self._consumers[connection] = consumer
        if chance.random() < 0.3:
            self._read(connection, consumer, "reread")
        for entry_id in ids:
            if chance.random() > ABANDONED_SHARE:
                self._acknowledge(connection, entry_id)

    def _read_and_leave(self, connection: RedisConnection, chance: Random) -> None:
        """Disconnect during a blocking read. Any entry in the lost reply must stay pending."""
        with closing(connection):
            connection.write(_read_command(_LEAVING, "new", ("COUNT", 1, "BLOCK", 0)))
            time.sleep(chance.choice((0, 0.002, 0.05)))

    def _process_idle_entries(self, connection: RedisConnection, idle_ms: int) -> None:
        cursor = _START
        while True:
            asked_s = time.monotonic()
            cursor, entries, deleted = connection.send(
                ("XAUTOCLAIM", STREAM, GROUP, _CLAIMING, idle_ms, cursor)
            )
            entries += [(entry_id, None) for entry_id in deleted]
            for entry_id in self._record(entries, "claimed", _CLAIMING, asked_s):
                self._acknowledge(connection, entry_id)
            if cursor == _START:
                return

    def _read(
        self, connection: RedisConnection, consumer: str, kind: DeliveryKind, options: Words = ()
    ) -> list[str]:
        asked_s = time.monotonic()
        reply = connection.send(_read_command(consumer, kind, options))
        return self._record(reply[0][1] if reply else (), kind, consumer, asked_s)

    def _record(
        self, entries: Sequence[Any], kind: DeliveryKind, consumer: str, asked_s: float
    ) -> list[str]:
        """Record the entries of a reply, and return their IDs."""
        deliveries = [
            EntryDelivery(entry_id.decode(), fields and fields[0].decode(), kind, consumer, asked_s)
            for entry_id, fields in entries
        ]
        self.history.deliveries.extend(deliveries)
        return [delivery.entry_id for delivery in deliveries]

    def _acknowledge(self, connection: RedisConnection, entry_id: str) -> None:
        recorded = self.history.acknowledgements
        asked_s = time.monotonic()
        try:
            count = connection.send(("XACK", STREAM, GROUP, entry_id))
        except IndefiniteError:
            recorded.append(Acknowledgement(entry_id, asked_s))
            raise
        recorded.append(Acknowledgement(entry_id, asked_s, time.monotonic(), count))


def _read_command(consumer: str, kind: DeliveryKind, options: Words) -> Words:
    start = ">" if kind == "new" else _START
    return ("XREADGROUP", "GROUP", GROUP, consumer, *options, "STREAMS", STREAM, start)


def _trim(connection: RedisConnection) -> None:
    """Remove the entries that precede all pending and all undelivered entries."""
    [group] = connection.send(("XINFO", "GROUPS", STREAM))
    last_delivered = group[group.index(b"last-delivered-id") + 1]
    oldest_pending = connection.send(("XPENDING", STREAM, GROUP))[1]
    connection.send(("XTRIM", STREAM, "MINID", oldest_pending or last_delivered))
