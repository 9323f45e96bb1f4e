"""The most expensive requests on consumer groups, with the actions that prepare their stream."""

from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from raftcache.limits import BATCH_OPS_MAX
from raftcache.store.collections import actions as a

SPACING: Final = 10
"""Only every tenth ID belongs to an entry, so that the entries are spread over all pending IDs."""
_GROUP: Final = b"group"
_LONG_NAME: Final = b"n" * a.NAME_BYTES_MAX
_START: Final = bytes(16)
_DAY_MS: Final = 24 * 60 * 60 * 1_000


class GroupCase(NamedTuple):
    """The actions of one request. ``state`` takes the size, and yields the preparing requests."""

    title: str
    state: Callable[[int], Iterator[dict[str, Any]]]
    actions: Sequence[a.Action]


def request_with(actions: Sequence[a.Action]) -> dict[str, Any]:
    """Return an operation for one action, or a group of operations for several actions."""
    if len(actions) > 1:
        return {"op": "group", "do": [request_with([action]) for action in actions]}
    op = "collection_read" if type(actions[0]) in a.READ_ACTIONS else "collection"
    return {"op": op, "key": "0", "type": "stream", "action": actions[0]}


def group_cases(size: int) -> list[GroupCase]:
    """Return the cases, with at most ``size`` entries in an action, and as many actions."""
    ids = _entry_ids(size)
    names = _names(size)
    few = min(size, BATCH_OPS_MAX)
    restored = [(entry_id, name, 0, 1) for entry_id, name in zip(ids, names, strict=True)]
    scan = a.AutoClaim(_GROUP, b"new", _START, _DAY_MS, examined_max=size)
    search = a.ListPending(_GROUP, limit=1, consumer=b"old", min_idle_ms=_DAY_MS)
    again = a.Deliver(_GROUP, b"old", size, _START)
    return [
        GroupCase("long names", _new, [a.Deliver(_LONG_NAME, _LONG_NAME, size // 3)]),
        GroupCase("a new group", _new, [a.CreateGroup(b"new", _START), a.Deliver(b"new", b"")]),
        GroupCase("many consumers", _new, [a.Deliver(_GROUP, name, 1) for name in names]),
        GroupCase("repeated deliveries", _delivered, [again] * few),
        GroupCase("scans for idle entries", _delivered, [a.Preview(scan), scan] * (few // 2)),
        GroupCase("searches for idle entries", _delivered, [search] * few),
        GroupCase("deleting a consumer", _delivered, [a.DeleteConsumer(_GROUP, b"old")]),
        GroupCase("single acknowledgements", _delivered, [a.Acknowledge(_GROUP, [i]) for i in ids]),
        GroupCase("acknowledging long names", _with_long_names, [a.Acknowledge(_LONG_NAME, ids)]),
        GroupCase("restoring long names", _new, [a.RestorePending(_LONG_NAME, restored)]),
        GroupCase("scattered claims", _scattered, [a.Claim(_GROUP, b"new", ids)]),
        GroupCase("all details", _scattered, [a.ListGroupDetails(), a.DestroyGroup(_GROUP)]),
        GroupCase("listing many groups", _many_groups, [a.ListGroups()] * few),
        GroupCase("destroying many groups", _many_groups, list(map(a.DestroyGroup, names))),
    ]


def _entry_ids(size: int, offset: int = 0) -> list[bytes]:
    return [(SPACING * number + offset).to_bytes(len(_START)) for number in range(1, size + 1)]


def _names(size: int) -> list[bytes]:
    return [b"%d" % number for number in range(size)]


def _in_parts(actions: Sequence[a.Action]) -> Iterator[dict[str, Any]]:
    for start in range(0, len(actions), BATCH_OPS_MAX):
        yield request_with(actions[start : start + BATCH_OPS_MAX])


def _new(size: int) -> Iterator[dict[str, Any]]:
    """Create entries, and two groups that have read nothing."""
    yield request_with([a.CreateGroup(name, creates_stream=True) for name in (_GROUP, _LONG_NAME)])
    yield from _in_parts([a.AddEntry(b"", 0, int.from_bytes(each)) for each in _entry_ids(size)])


def _delivered(size: int) -> Iterator[dict[str, Any]]:
    """Deliver all entries to one consumer."""
    yield from _new(size)
    yield request_with([a.Deliver(_GROUP, b"old")])


def _with_long_names(size: int) -> Iterator[dict[str, Any]]:
    """Deliver all entries to a consumer with the longest name, in a group with that name."""
    yield from _new(size)
    for _ in range(0, size, BATCH_OPS_MAX):
        yield request_with([a.Deliver(_LONG_NAME, _LONG_NAME, BATCH_OPS_MAX)])


def _scattered(size: int) -> Iterator[dict[str, Any]]:
    """Make all IDs pending, by default 100,000. Each entry has a consumer of its own."""
    yield from _new(size)
    for offset in range(SPACING):
        owners = zip(_entry_ids(size, offset), _names(size), strict=True)
        rows = [(entry_id, name, 0, 1) for entry_id, name in owners]
        yield request_with([a.RestorePending(_GROUP, rows)])


def _many_groups(size: int) -> Iterator[dict[str, Any]]:
    yield from _in_parts([a.CreateGroup(name, creates_stream=True) for name in _names(size)])
