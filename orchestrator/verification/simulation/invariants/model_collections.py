"""A simple implementation of the actions on collections: each is one flat list of elements.

An element is a member with its value, which is a score in a sorted set and None in a list or a set.
Each action changes such a list in place, and returns the fields of its outcome. The workload stays
far below all limits, and its numbers are exact in any floating-point type.
"""

import re
from collections.abc import Callable, Iterator
from copy import deepcopy
from typing import Any, Final, Literal, NamedTuple, TypeAlias

from raftcache.client.requests.maps import Result
from raftcache.store.collections import actions as a

from .model_groups import NO_ID, ModelGroup, StreamDraft, execute_on_groups

Element: TypeAlias = tuple[bytes, Any]
_Column: TypeAlias = Literal["values", "scores", "numbers"]
_VALUE_FIELDS: Final[dict[str, _Column]] = {"hash": "values", "stream": "values", "zset": "scores"}
_NUMBER: Final = re.compile(rb"0|-?[1-9][0-9]*")


class ModelCollection(NamedTuple):
    """The value of a key."""

    type: str
    elements: tuple[Element, ...]
    last_id: bytes | None = None
    removed: int = 0
    """How many entries a stream has lost."""
    max_deleted_id: bytes = NO_ID
    groups: tuple[tuple[bytes, ModelGroup], ...] = ()


class _Draft:
    """A collection while an action is executed."""

    def __init__(self, type_name: str, before: ModelCollection | None) -> None:
        self.type = type_name
        self.elements = [] if before is None else list(before.elements)
        self.last_id = None if before is None else before.last_id
        self.dropped: list[bytes] = []
        self.existed = before is not None
        self.is_written = False
        """Whether the collection counts as changed even if its elements are the same."""

    def sort(self) -> None:
        if self.type == "zset":
            self.elements.sort(key=lambda element: element[::-1])
        elif self.type != "list":
            self.elements.sort()

    def positions(self, selection: a.Selection, *, reverse: bool = False) -> list[int]:
        """Return the positions of the selected elements."""
        ordered = list(range(len(self.elements)))[:: -1 if reverse else 1]
        if isinstance(selection, a.Ranks):
            ends = (selection.first, selection.last)
            first, last = (rank + len(ordered) * (rank < 0) for rank in ends)
            return [position for rank, position in enumerate(ordered) if first <= rank <= last]
        part = int(isinstance(selection, a.Scores))
        return [at for at in ordered if _is_within(self.elements[at][part], selection)]

    def shown(self, positions: list[int], *, values: bool = True) -> Result:
        """Return the fields of an outcome with these elements."""
        fields: Result = {"count": len(positions)}
        fields["members"] = [self.elements[position][0] for position in positions]
        if values and self.type in _VALUE_FIELDS:
            fields[_VALUE_FIELDS[self.type]] = [self.elements[at][1] for at in positions]
        return fields

    def drop(self, positions: list[int]) -> Result:
        """Remove these elements, and return their count."""
        self.dropped += [self.elements[position][0] for position in positions]
        self.elements = [kept for at, kept in enumerate(self.elements) if at not in positions]
        return {"count": len(positions)}

    def store(self, member: bytes, value: Any) -> None:
        """Give a member its value."""
        self.elements = list((dict(self.elements) | {member: value}).items())

    def matches(self, member: bytes, *, reverse: bool = False) -> list[int]:
        """Return the positions of a member."""
        positions = self.positions(a.Ranks(), reverse=reverse)
        return [position for position in positions if self.elements[position][0] == member]

    def drawn(self, seed: int, count: int, *, repeats: bool = False) -> list[int]:
        """Return the positions that a seed selects."""
        order = sorted(range(len(self.elements)), key=lambda at: self.elements[at][0])
        order = sorted(order) if self.type == "list" else order
        numbers = _splitmix64(seed)
        if repeats and order:
            return [order[next(numbers) % len(order)] for _ in range(count)]
        for step in range(min(count, len(order))):
            other = step + next(numbers) % (len(order) - step)
            order[step], order[other] = order[other], order[step]
        return order[:count]


def execute(
    type_name: str, before: ModelCollection | None, action: a.Action, now_ms: int | None = None
) -> tuple[ModelCollection | None, Result]:
    """Return the new value and the outcome of an action. An unchanged value is ``before``.

    ``now_ms`` is None before the command version of consumer groups, which counts removed entries.
    """
    if type(action) in a.GROUP_ACTIONS:
        return _on_groups(before, action, now_ms or 0)
    draft = _Draft(type_name, before)
    fields = _ACTIONS[type(action)](draft, action)
    draft.sort()
    exists = draft.elements or draft.last_id is not None
    after = ModelCollection(type_name, tuple(draft.elements), draft.last_id) if exists else None
    if after is not None and type_name == "stream" and now_ms is not None:
        after = _with_removals(before or after, draft, action)
    is_same = after == before and not draft.is_written
    outcome = {"length": len(draft.elements), "count": 0, "last_id": draft.last_id} | fields
    return before if is_same else after, outcome


def _with_removals(stream: ModelCollection, draft: _Draft, action: a.Action) -> ModelCollection:
    """Return a stream with the entries of a draft. Only ``Remove`` counts as a deletion."""
    deleted = draft.dropped if isinstance(action, a.Remove) else []
    return stream._replace(
        elements=tuple(draft.elements),
        last_id=draft.last_id,
        removed=stream.removed + len(draft.dropped),
        max_deleted_id=max([stream.max_deleted_id, *deleted]),
    )


def _on_groups(
    before: ModelCollection | None, action: a.Action, now_ms: int
) -> tuple[ModelCollection | None, Result]:
    old = before or ModelCollection("stream", ())
    length, groups = len(old.elements), deepcopy(dict(old.groups))
    draft = StreamDraft(
        dict(old.elements), old.last_id, length + old.removed, old.max_deleted_id, groups, now_ms
    )
    fields = execute_on_groups(draft, action)
    after = old._replace(
        last_id=draft.last_id,
        removed=draft.added - length,
        max_deleted_id=draft.max_deleted_id,
        groups=tuple(sorted(groups.items())),
    )
    outcome = {"length": length, "count": 0, "last_id": draft.last_id} | fields
    is_written = isinstance(action, a.SetLastId) and "unmet" not in fields
    return before if after == old and not is_written else after, outcome


def _is_within(value: Any, bounds: a.Scores | a.Members) -> bool:
    low, high = bounds.low, bounds.high
    is_above = low is None or value > low or (value == low and not bounds.low_open)
    return is_above and (high is None or value < high or (value == high and not bounds.high_open))


def _splitmix64(seed: int) -> Iterator[int]:
    while True:
        seed = number = (seed + 0x9E3779B97F4A7C15) % 2**64
        for shift, factor in ((30, 0xBF58476D1CE4E5B9), (27, 0x94D049BB133111EB)):
            number = (number ^ number >> shift) * factor % 2**64
        yield number ^ number >> 31


def _count(draft: _Draft, action: a.Count) -> Result:
    return {"count": len(draft.positions(action.selection or a.Ranks()))}


def _slice(draft: _Draft, action: a.Slice) -> Result:
    positions = draft.positions(action.selection, reverse=action.reverse)
    return draft.shown(positions[action.offset :][: action.limit], values=action.values)


def _look_up(draft: _Draft, action: a.LookUp) -> Result:
    found = dict(draft.elements)
    name: _Column
    name = _VALUE_FIELDS.get(draft.type, "values") if action.wanted == "values" else "numbers"
    if action.wanted == "ranks":
        found = {member: rank for rank, member in enumerate(found)}
    elif action.wanted == "sizes":
        found = {member: len(value or b"") for member, value in found.items()}
    elif draft.type == "set":
        found = dict.fromkeys(found, b"")
    fields: Result = {"count": len(found.keys() & action.members)}
    fields[name] = list(map(found.get, action.members))
    return fields


def _find(draft: _Draft, action: a.Find) -> Result:
    examined = draft.positions(a.Ranks(), reverse=action.reverse)[: action.examined_max]
    found = [position for position in examined if draft.elements[position][0] == action.element]
    numbers = found[action.offset :][: action.limit]
    return {"count": len(numbers), "numbers": numbers}


def _sample(draft: _Draft, action: a.Sample) -> Result:
    positions = draft.drawn(action.seed, action.count, repeats=action.repeats)
    return draft.shown(positions, values=action.values)


def _push(draft: _Draft, action: a.Push) -> Result:
    if action.if_exists and not draft.existed:
        return {}
    for element in action.elements:
        draft.elements.insert(0 if action.left else len(draft.elements), (element, None))
    return {"count": len(action.elements)}


def _pop(draft: _Draft, action: a.Pop) -> Result:
    positions = draft.positions(a.Ranks(), reverse=action.last)[: action.count]
    return (draft.shown(positions) if action.returns else {}) | draft.drop(positions)


def _pop_random(draft: _Draft, action: a.PopRandom) -> Result:
    positions = draft.drawn(action.seed, action.count)
    return (draft.shown(positions, values=False) if action.returns else {}) | draft.drop(positions)


def _put(draft: _Draft, action: a.Put) -> Result:
    old = dict(draft.elements)
    for position, member in enumerate(action.members):
        if not action.only_new or member not in old:
            draft.store(member, action.values[position] if action.values else None)
    draft.is_written = draft.type == "hash" and not action.only_new
    return {"count": len(draft.elements) - len(old)}


def _put_scores(draft: _Draft, action: a.PutScores) -> Result:
    fields: Result = {"count": 0, "updated": 0}
    for member, score in zip(action.members, action.scores, strict=True):
        old = dict(draft.elements).get(member)
        new = old + score if action.increment and old is not None else score
        is_allowed = action.only != ("existing" if old is None else "new")
        if old is not None and action.change is not None:
            is_allowed &= new > old if action.change == "greater" else new < old
        if is_allowed and new != old:
            draft.store(member, new)
            draft.is_written = True
            fields["count" if old is None else "updated"] += 1
        if action.increment:
            fields["scores"] = [new if is_allowed else None]
    return fields


def _increment(draft: _Draft, action: a.Increment) -> Result:
    assert isinstance(action.by, int), "the workload adds only integers"
    old = dict(draft.elements).get(action.member)
    if old is not None and not _NUMBER.fullmatch(old):
        return {"unmet": "not_a_number"}
    total = b"%d" % (int(old or 0) + action.by)
    draft.store(action.member, total)
    draft.is_written = True
    return {"count": int(old is None), "values": [total]}


def _remove(draft: _Draft, action: a.Remove) -> Result:
    return draft.drop([at for member in set(action.members) for at in draft.matches(member)])


def _remove_range(draft: _Draft, action: a.RemoveRange) -> Result:
    selected = draft.positions(action.selection)
    count = len(selected[: action.limit])
    is_limited = count < len(selected)
    if count < len(draft.elements):
        count = count // action.multiple_of * action.multiple_of
    return draft.drop(selected[:count]) | {"more": is_limited}


def _trim(draft: _Draft, action: a.Trim) -> Result:
    kept = draft.positions(action.ranks)
    draft.is_written = True
    return draft.drop([at for at in range(len(draft.elements)) if at not in kept])


def _replace(draft: _Draft, action: a.Replace) -> Result:
    positions = draft.positions(a.Ranks(action.rank, action.rank))
    for position in positions:
        draft.elements[position] = (action.element, None)
        draft.is_written = True
    return {"count": len(positions)}


def _insert(draft: _Draft, action: a.Insert) -> Result:
    positions = draft.matches(action.pivot)[:1]
    for position in positions:
        draft.elements.insert(position + action.after, (action.element, None))
    return {"count": len(positions)}


def _remove_equal(draft: _Draft, action: a.RemoveEqual) -> Result:
    return draft.drop(draft.matches(action.element, reverse=action.reverse)[: action.limit])


def _add_entry(draft: _Draft, action: a.AddEntry) -> Result:
    if action.if_exists and not draft.existed:
        return {}
    last = int.from_bytes(draft.last_id or b"")
    number = action.time_ms * 2**64 + (action.sequence or 0)
    is_same_time = action.time_ms == last // 2**64
    if number <= last and (action.at_least or (is_same_time and action.sequence is None)):
        number = last + 1
    if number <= last:
        return {"unmet": "id_too_small"}
    draft.last_id = number.to_bytes(16)
    draft.elements.append((draft.last_id, action.value))
    if action.trim is not None:
        _remove_range(draft, action.trim)
    return {"count": 1}


_ACTIONS: Final[dict[type, Callable[[_Draft, Any], Result]]] = {
    a.Count: _count,
    a.Slice: _slice,
    a.LookUp: _look_up,
    a.Find: _find,
    a.Sample: _sample,
    a.Push: _push,
    a.Pop: _pop,
    a.PopRandom: _pop_random,
    a.Put: _put,
    a.PutScores: _put_scores,
    a.Increment: _increment,
    a.Remove: _remove,
    a.RemoveRange: _remove_range,
    a.Trim: _trim,
    a.Replace: _replace,
    a.Insert: _insert,
    a.RemoveEqual: _remove_equal,
    a.AddEntry: _add_entry,
}
