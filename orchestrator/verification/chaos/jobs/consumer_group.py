"""Adds entries to a stream, and reads them in a consumer group, for ``checker.consumer_group``."""

import itertools
import time
from collections.abc import Sequence
from contextlib import closing
from random import Random
from typing import Any, Final

from ...checker.consumer_group import Acknowledgement, DeliveryKind, EntryDelivery, GroupHistory
from ...checker.redis_jobs import Sent
from ..load.redis_connection import RedisConnection, Words
from .job_clients import send_recorded

STREAM: Final = "orders"
GROUP: Final = "workers"
ADDED_AT_ONCE: Final = 8
LENGTH_MAX: Final = 500
"""Producers pause while the stream has this many entries."""
READ_MAX: Final = 20
ABANDONED_SHARE: Final = 0.2
"""Consumers leave this share of their entries pending."""
IDLE_MS: Final = 1_000
"""A pending entry is claimed after this time."""
_PADDING: Final = bytes(50)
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
        """Create the stream with its group and its first entries. This needs free memory."""
        connection.send(("XGROUP", "CREATE", STREAM, GROUP, 0, "MKSTREAM"))
        self.add(connection)

    def add(self, connection: RedisConnection) -> int:
        """Add entries in one transaction, unless the stream is long. Return their number."""
        if connection.send(("XLEN", STREAM)) >= LENGTH_MAX:
            return 0
        names = [f"entry{next(self._numbers)}" for _ in range(ADDED_AT_ONCE)]
        sent = Sent(is_element=True, is_message=False, sent_s=time.monotonic())
        self.history.sent.update(dict.fromkeys(names, sent))
        additions = [("XADD", STREAM, "*", name, _PADDING) for name in names]
        send_recorded(connection, sent, ("MULTI",), *additions, ("EXEC",))
        return len(names)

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
        self._acknowledge(connection, [each for each in ids if chance.random() > ABANDONED_SHARE])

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
            self._acknowledge(connection, self._record(entries, "claimed", _CLAIMING, asked_s))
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

    def _acknowledge(self, connection: RedisConnection, ids: Sequence[str]) -> None:
        """Send a pipeline with an ``XACK`` for each entry. An error leaves the rest unknown."""
        asked_s = time.monotonic()
        outcomes = {entry_id: Acknowledgement(entry_id, asked_s) for entry_id in ids}
        try:
            connection.write(*[("XACK", STREAM, GROUP, entry_id) for entry_id in ids])
            for entry_id in ids:
                removed = connection.read()
                outcomes[entry_id] = Acknowledgement(entry_id, asked_s, time.monotonic(), removed)
        finally:
            self.history.acknowledgements.extend(outcomes.values())


def _read_command(consumer: str, kind: DeliveryKind, options: Words) -> Words:
    start = ">" if kind == "new" else _START
    return ("XREADGROUP", "GROUP", GROUP, consumer, *options, "STREAMS", STREAM, start)


def _trim(connection: RedisConnection) -> None:
    """Remove the entries that precede all pending and all undelivered entries."""
    [group] = connection.send(("XINFO", "GROUPS", STREAM))
    last_delivered = group[group.index(b"last-delivered-id") + 1]
    oldest_pending = connection.send(("XPENDING", STREAM, GROUP))[1]
    connection.send(("XTRIM", STREAM, "MINID", oldest_pending or last_delivered))
