"""Removes elements from any type of collection: by member, by range, or at random."""

from collections.abc import Sequence
from sys import maxsize

from .actions import ELEMENTS_MAX, Pop, PopRandom, Remove, RemoveRange, Sample
from .outcome import Outcome
from .reads import RankRange, check_count, fields_of, read, sample, select
from .sorted_sets import with_scores_changed
from .sorted_tree import absent, with_values, without_existing
from .tree import without_end, without_ranks
from .values import Collection


def remove(collection: Collection, action: Remove) -> tuple[Collection, Outcome]:
    """Remove members."""
    after = _without_members(collection, action.members)
    return after, after.outcome(collection.length - after.length)


def remove_range(collection: Collection, action: RemoveRange) -> tuple[Collection, Outcome]:
    """Remove the selected elements."""
    selected = select(collection, action.selection)
    count = selected.length if action.limit is None else min(selected.length, action.limit)
    if collection.type == "zset" and count < collection.length:
        count = min(count, ELEMENTS_MAX)
    is_limited = count < selected.length
    if count < collection.length:
        count -= count % action.multiple_of
    after = _without_range(collection, selected.narrowed(0, count))
    return after, after.outcome(count, more=is_limited)


def pop(collection: Collection, action: Pop) -> tuple[Collection, Outcome]:
    """Remove elements at one end."""
    count = min(action.count, collection.length)
    check_count(count)
    ordered = collection.by_score or collection.root
    root, keys, stored = without_end(ordered, count, collection.width, last=action.last)
    fields = fields_of(collection, ordered, keys, stored)
    if collection.type == "zset" and count:
        by_member = without_existing(collection.root, sorted(fields["members"]))
        after = Collection(collection.type, by_member, root)
    else:
        after = collection.with_root(root) if count else collection
    return after, after.outcome(count, **fields) if action.returns else after.outcome(count)


def pop_random(collection: Collection, action: PopRandom) -> tuple[Collection, Outcome]:
    """Remove random members."""
    members = sample(collection, Sample(action.seed, action.count, values=False), maxsize).members
    after = _without_members(collection, members or ())
    count = collection.length - after.length
    return after, after.outcome(count, members=members if action.returns else None)


def _without_range(collection: Collection, ranks: RankRange) -> Collection:
    if ranks.root is None or not ranks.length:
        return collection
    if collection.type != "zset" or ranks.length == collection.length:
        rest = without_ranks(ranks.root, ranks.start, ranks.stop, collection.width)
        return collection.with_root(rest)
    members = read(collection, ranks, maxsize, reverse=False, values=False)["members"]
    if ranks.root is collection.root:
        return _without_members(collection, members)
    by_member = without_existing(collection.root, sorted(members))
    return Collection("zset", by_member, without_ranks(ranks.root, ranks.start, ranks.stop, 2))


def _without_members(collection: Collection, members: Sequence[bytes]) -> Collection:
    keys = sorted(set(members))
    if collection.type == "zset":
        return with_scores_changed(collection, keys, absent)
    return collection.with_root(with_values(collection.root, dict.fromkeys(keys)))
