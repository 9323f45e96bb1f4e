"""Changes of many keys give the same pages, bit for bit, as packing each changed page again.

Digests and memory usage are sums over pages, so the pages must not depend on the path taken.
"""

import random
from bisect import bisect_right
from itertools import chain
from math import inf

import pytest
from msgspec.msgpack import encode

from raftcache.store.collections import actions as a
from raftcache.store.collections import pages, sorted_tree, splices, tree
from raftcache.store.collections.execute import execute
from raftcache.store.collections.pages import items_of, pages_with

# Some keys contain the encoding of other keys, and some values equal a key.
KEYS = [b"%d" % number for number in range(400)]
KEYS += [b"", b"\xff", b"7\xff", b"y" * 255, b"z" * 300, *[key + encode(key) for key in KEYS[::9]]]
VALUES = [b""] * 40 + KEYS[:40] + [b"\xff", encode(b"12"), b"x" * 256]


@pytest.fixture(autouse=True, params=[(6, 4096), (40, 4096), (256, 200), (256, 4096)], ids=str)
def page_limits(request, monkeypatch):
    monkeypatch.setattr(pages, "PAGE_ITEMS_MAX", request.param[0])
    monkeypatch.setattr(pages, "PAGE_BYTES_MAX", request.param[1])
    monkeypatch.setattr(tree, "CHILDREN_MAX", 6)


def elements_of(page):
    items = items_of(page.data)
    return dict(zip(items[::2], items[1::2], strict=True))


def expected_pages(root, values):
    """Return the pages after a change, and the size of the pages that it replaces."""
    leaves = list(tree.leaves_of(root))
    firsts = [page.first for page in leaves] or [b""]
    shares = [{} for _ in firsts]
    for key, value in values.items():
        shares[bisect_right(firsts, key, 1) - 1][key] = value
    result, replaced = [], 0
    for page, share in zip(leaves or [None], shares, strict=True):
        old = elements_of(page) if page else {}
        new = {key: value for key, value in (old | share).items() if value is not None}
        if new == old:
            result += [page] if page else []
            continue
        is_append = share is shares[-1] and (not old or max(old) < min(share))
        result += pages_with(list(chain.from_iterable(sorted(new.items()))), 2, fill=is_append)
        replaced += page.size if page else 0
    return result, replaced


def assert_changed(before, after, values):
    leaves, replaced = expected_pages(before, values)
    assert list(tree.leaves_of(after)) == leaves
    assert tree.unshared_bytes(before, after) == replaced
    assert (after is before) == (leaves == list(tree.leaves_of(before)))
    for total in ("count", "size", "digest"):
        assert getattr(after, total, 0) == sum(getattr(page, total) for page in leaves)


def test_every_way_to_change_keys_gives_the_plain_pages():
    rng = random.Random(0)
    root = None
    for _ in range(120):
        keys = rng.sample(KEYS, rng.choice([1, 2, 6, 7, 60]))
        values = {key: rng.choice(VALUES) if rng.random() < 0.8 else None for key in keys}
        assert_changed(root, sorted_tree.with_values(root, values), values)
        grown = sorted_tree.updated(root, sorted(values), values.get)
        assert_changed(root, grown, values)

        present = [key for page in tree.leaves_of(grown) for key in elements_of(page)]
        removed = dict.fromkeys(rng.sample(present, min(len(present), rng.choice([1, 3, 20]))))
        assert_changed(grown, sorted_tree.with_values(grown, removed), removed)
        root = sorted_tree.without_existing(grown, sorted(removed))
        assert_changed(grown, root, removed)


@pytest.mark.parametrize("count", [8, 9, 10])
@pytest.mark.parametrize("binary", [None, 0, 3], ids=["text", "binary first", "binary"])
def test_any_key_is_removed_at_the_limits_of_the_encodings(binary, count):
    values = {b"%d" % n: b"\xff" if n == binary else b"%d" % (n + 1) for n in range(count)}
    root = sorted_tree.with_values(None, values)
    for key in values:
        assert_changed(root, sorted_tree.without_existing(root, [key]), {key: None})


def test_a_range_of_a_sorted_set_is_removed_like_its_members():
    rng = random.Random(0)
    scores = [rng.choice([-inf, inf, -0.0, 0.0, 1.0, *[rng.uniform(-9, 9)] * 9]) for _ in KEYS]
    before, _ = execute("zset", None, a.PutScores(KEYS, scores))
    for _ in range(40):
        first = rng.randrange(len(KEYS))
        ranks = a.Ranks(first, first + rng.choice([0, 5, 200]))
        members = execute("zset", before, a.Slice(ranks))[1].members
        by_score = [key for page in tree.leaves_of(before.by_score) for key in elements_of(page)]
        for action in (a.RemoveRange(ranks), a.Remove(members)):
            after, outcome = execute("zset", before, action)

            assert outcome.count == len(members)
            assert_changed(before.root, after.root, dict.fromkeys(members))
            removed = dict.fromkeys(by_score[first : ranks.last + 1])
            assert_changed(before.by_score, after.by_score, removed)


@pytest.mark.parametrize("value", [b"text", b"\xff"])
def test_an_existing_key_is_removed_without_unpacking_its_page(monkeypatch, value):
    monkeypatch.setattr(pages, "PAGE_ITEMS_MAX", 256)
    root = sorted_tree.with_values(None, dict.fromkeys(KEYS[:10], b"") | {b"9": value})
    monkeypatch.delattr(sorted_tree, "items_of")
    monkeypatch.delattr(splices, "items_of")

    assert sorted_tree.without_existing(root, [b"4", b"5"]).count == 8
