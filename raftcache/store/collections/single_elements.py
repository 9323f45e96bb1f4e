"""Fast paths for the common actions on one element of an existing collection.

Each function gets a collection, its root and an unchecked action. It returns the same collection
and outcome as the general path, or None to leave the action to the general path, which also refuses
invalid actions. Tests compare the two paths.
"""

from collections.abc import Callable
from math import isnan
from typing import Any, Final, TypeAlias

from . import splices
from .actions import CollectionType, LookUp, Pop, Push, Put, PutScores, Remove
from .outcome import Outcome
from .scores import element_by_score, pack_score, unpack_score
from .sorted_tree import value_of, with_key_replaced, with_value
from .tree import Node, page_at_rank, with_page
from .values import Collection

_Result: TypeAlias = tuple[Collection, Outcome] | None


def _look_up(collection: Collection, root: Node, action: LookUp) -> _Result:
    if len(action.members) != 1 or action.wanted != "values":
        return None
    value = value_of(root, action.members[0])
    count = 0 if value is None else 1
    if collection.type == "zset":
        score = None if value is None else unpack_score(value)
        return collection, Outcome(root.count, "zset", count, scores=[score])
    return collection, Outcome(root.count, collection.type, count, values=[value])


def _put_field(_collection: Collection, root: Node, action: Put) -> _Result:
    if len(action.members) != 1 or len(action.values) != 1 or action.only_new:
        return None
    new_root, old = with_value(root, action.members[0], action.values[0])
    added = 1 if old is None else 0
    return Collection("hash", new_root), Outcome(root.count + added, "hash", added)


def _put_member(collection: Collection, root: Node, action: Put) -> _Result:
    if len(action.members) != 1 or action.values:
        return None
    new_root, old = with_value(root, action.members[0], b"")
    if old is not None:
        return collection, Outcome(root.count, "set")
    return Collection("set", new_root), Outcome(root.count + 1, "set", 1)


def _put_score(collection: Collection, root: Node, action: PutScores) -> _Result:
    if len(action.members) != 1 or len(action.scores) != 1:
        return None
    member, score = action.members[0], action.scores[0]
    if action.only or action.change or action.increment or isnan(score):
        return None
    packed = pack_score(score)
    new_root, old = with_value(root, member, packed)
    if old is not None and unpack_score(old) == score:
        return collection, Outcome(root.count, "zset")
    key, value = element_by_score(member, packed)
    if old is None:
        by_score, _ = with_value(collection.by_score, key, value)
        return Collection("zset", new_root, by_score), Outcome(root.count + 1, "zset", 1)
    old_key, _ = element_by_score(member, old)
    by_score = with_key_replaced(collection.by_score, old_key, key, value)
    return Collection("zset", new_root, by_score), Outcome(root.count, "zset", updated=1)


def _remove(collection: Collection, root: Node, action: Remove) -> _Result:
    if len(action.members) != 1 or root.count == 1:
        return None
    member = action.members[0]
    new_root, old = with_value(root, member, None)
    if old is None:
        return collection, Outcome(root.count, collection.type)
    by_score = collection.by_score
    if by_score is not None:
        by_score, _ = with_value(by_score, element_by_score(member, old)[0], None)
    after = Collection(collection.type, new_root, by_score)
    return after, Outcome(root.count - 1, collection.type, 1)


def _push(_collection: Collection, root: Node, action: Push) -> _Result:
    if len(action.elements) != 1:
        return None
    element = action.elements[0]
    path, page, _ = page_at_rank(root, 0 if action.left else root.count - 1)
    if not splices.can_splice(page, element):
        return None
    new_page = splices.pushed(page, element, left=action.left)
    if new_page is None:
        return None
    return Collection("list", with_page(path, new_page)), Outcome(root.count + 1, "list", 1)


def _pop(_collection: Collection, root: Node, action: Pop) -> _Result:
    if action.count != 1:
        return None
    path, page, _ = page_at_rank(root, root.count - 1 if action.last else 0)
    if not splices.can_splice(page):
        return None
    new_page, element = splices.popped(page, last=action.last)
    outcome = Outcome(root.count - 1, "list", 1, [element] if action.returns else None)
    return Collection("list", with_page(path, new_page)), outcome


FAST_PATHS: Final[dict[CollectionType, dict[type, Callable[[Collection, Node, Any], _Result]]]] = {
    "list": {Push: _push, Pop: _pop},
    "hash": {LookUp: _look_up, Put: _put_field, Remove: _remove},
    "set": {LookUp: _look_up, Put: _put_member, Remove: _remove},
    "zset": {LookUp: _look_up, PutScores: _put_score, Remove: _remove},
    "stream": {},
}
