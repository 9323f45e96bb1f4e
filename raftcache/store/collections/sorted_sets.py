"""Changes the scores of a sorted set, in both of its trees."""

from collections.abc import Mapping, Sequence
from math import isnan

from .actions import PutScores
from .outcome import Outcome
from .scores import element_by_score, pack_score, unpack_score
from .sorted_tree import Decide, updated, value_of, with_key_replaced, without_existing
from .values import Collection


def with_scores_changed(
    collection: Collection, members: Sequence[bytes], decide: Decide
) -> Collection:
    """Return a sorted set with new scores for ``members``, which must be in bytewise order.

    ``decide(member, old)`` returns the new score. Scores are packed as bytes, and None means that
    the member is absent.
    """
    by_score: dict[bytes, bytes | None] = {}

    def decide_in_both(member: bytes, old: bytes | None) -> bytes | None:
        new = decide(member, old)
        if new != old and old is not None:
            by_score[element_by_score(member, old)[0]] = None
        if new != old and new is not None:
            key, value = element_by_score(member, new)
            by_score[key] = value
        return new

    root = updated(collection.root, members, decide_in_both)
    if root is collection.root:
        return collection
    if len(members) == 1 and len(by_score) == 2:
        (old_key, _), (key, value) = by_score.items()
        second_root = with_key_replaced(collection.by_score, old_key, key, value or b"")
    elif any(value is not None for value in by_score.values()):
        second_root = updated(collection.by_score, sorted(by_score), by_score.get)
    else:
        second_root = without_existing(collection.by_score, sorted(by_score))
    return Collection(collection.type, root, second_root)


def put_scores(collection: Collection, action: PutScores) -> tuple[Collection, Outcome]:
    """Add members, or change their scores."""
    if action.increment:
        return _increment(collection, action)
    given = _scores_by_member(action)
    adds_each_once = len(given) == len(action.members) and action.only != "existing"
    changes = 0

    def decide(member: bytes, value: bytes | None) -> bytes | None:
        nonlocal changes
        if value is None and adds_each_once:
            return pack_score(given[member][0])
        score = None if value is None else unpack_score(value)
        for new in given[member]:
            if new != score and _allows(action, score, new):
                changes += score is not None
                score = new
        return None if score is None else pack_score(score)

    after = with_scores_changed(collection, sorted(given), decide)
    if changes and after is collection:  # A score has changed, and changed back.
        after = Collection(collection.type, collection.root, collection.by_score)
    return after, after.outcome(after.length - collection.length, updated=changes)


def _scores_by_member(action: PutScores) -> Mapping[bytes, Sequence[float]]:
    once = dict(zip(action.members, zip(action.scores), strict=True))
    if len(once) == len(action.members):
        return once
    given: dict[bytes, list[float]] = {}
    for member, score in zip(action.members, action.scores, strict=True):
        given.setdefault(member, []).append(score)
    return given


def _increment(collection: Collection, action: PutScores) -> tuple[Collection, Outcome]:
    stored = value_of(collection.root, action.members[0])
    old = None if stored is None else unpack_score(stored)
    new = action.scores[0] if old is None else old + action.scores[0]
    if isnan(new) and action.only != "new":
        return collection, collection.outcome(unmet="not_a_number")
    if not _allows(action, old, new):
        return collection, collection.outcome(scores=[None])
    if new == old:
        return collection, collection.outcome(scores=[new])
    after = with_scores_changed(collection, action.members, lambda _member, _old: pack_score(new))
    return after, after.outcome(int(old is None), updated=int(old is not None), scores=[new])


def _allows(action: PutScores, old: float | None, new: float) -> bool:
    if old is None:
        return action.only != "existing"
    if action.only == "new":
        return False
    return action.change is None or (new > old if action.change == "greater" else new < old)
