"""Converts the records of consumer groups to and from JSON arrays that begin with their kind."""

from collections.abc import Iterable
from typing import Any, Final, assert_never

import msgspec

from raftcache.common.formats.stream_entries import id_text
from raftcache.store.collections.actions import NAME_BYTES_MAX, Natural64

from .group_records import Consumer, Group, GroupRecord, Pending
from .json_elements import Text, bytes_of, parse_id, parse_id_or_zero, text_of

_FORMS: Final = (
    "each record in `consumer_groups` must be "
    '["group", GROUP, LAST_ID, ENTRIES_READ], ["consumer", GROUP, CONSUMER, IDLE_MS] or '
    '["pending", GROUP, ID, CONSUMER, IDLE_MS, DELIVERIES]'
)


def record_for_json(record: GroupRecord) -> list[Any]:
    """Return the array of a record."""
    match record:
        case Group(group, last_id, entries_read):
            return ["group", text_of(group), id_text(last_id), entries_read]
        case Consumer(group, name, idle_ms):
            return ["consumer", text_of(group), text_of(name), idle_ms]
        case Pending(group, entry_id, name, idle_ms, deliveries):
            return [
                "pending",
                text_of(group),
                id_text(entry_id),
                text_of(name),
                idle_ms,
                deliveries,
            ]
        case _:
            assert_never(record)


def parse_record(given: object) -> GroupRecord:
    """Return the record in an array; raise ``ValueError`` if it is invalid."""
    try:
        match given:
            case ["group", group, str(last_id), read]:
                entries_read = None if read is None else _number(read)
                return Group(_name(group), parse_id_or_zero(last_id), entries_read)
            case ["consumer", group, name, idle_ms]:
                return Consumer(_name(group), _name(name), _number(idle_ms))
            case ["pending", group, str(entry_id), name, idle_ms, deliveries]:
                numbers = _number(idle_ms), _number(deliveries)
                return Pending(_name(group), parse_id(entry_id), _name(name), *numbers)
            case _:
                raise ValueError(_FORMS)
    except msgspec.ValidationError as error:
        raise ValueError(f"{_FORMS}: {error}") from None


def check_group_order(records: Iterable[GroupRecord], defined: set[bytes]) -> None:
    """Check that each group is defined once and before its use, and add it to ``defined``."""
    for record in records:
        if isinstance(record, Group) == (record.group in defined):
            name = record.group.decode(errors="replace")[:40]
            raise ValueError(
                f'the consumer group {name!r} needs exactly one record "group", before its '
                "consumers and pending entries"
            )
        defined.add(record.group)


def _name(given: object) -> bytes:
    name = bytes_of(msgspec.convert(given, Text), "name")
    if len(name) > NAME_BYTES_MAX:
        raise ValueError(f"the name of a group or consumer has at most {NAME_BYTES_MAX:,} bytes")
    return name


def _number(given: object) -> int:
    return int(msgspec.convert(given, Natural64))
