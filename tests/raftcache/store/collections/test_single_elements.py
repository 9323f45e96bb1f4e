"""The fast paths for single elements give the same trees, bit for bit, as the general path."""

import random
from math import inf, nan

import pytest

from raftcache.store.collections import actions as a
from raftcache.store.collections import pages, sorted_tree, splices, tree
from raftcache.store.collections.execute import execute
from raftcache.store.collections.outcome import RefusedActionError
from raftcache.store.collections.partial import copy_of
from raftcache.store.collections.single_elements import FAST_PATHS

STEPS = 1_500


@pytest.fixture(params=[(6, 4096), (256, 24), (256, 4096)], ids=["items", "bytes", "default"])
def page_limits(request, monkeypatch):
    monkeypatch.setattr(pages, "PAGE_ITEMS_MAX", request.param[0])
    monkeypatch.setattr(pages, "PAGE_BYTES_MAX", request.param[1])
    monkeypatch.setattr(tree, "CHILDREN_MAX", 3)


def random_item(rng):
    """Return a random key or value. Duplicates are common, and some items contain a separator."""
    if rng.random() < 0.04:
        return rng.choice([b"\xff", b"1\xff1", b"1\xff", b"x" * 5000])
    return b"%d" % rng.randrange(15) * rng.randrange(4)


def random_action(rng, kind):
    """Return an action that usually has one element, and is sometimes invalid."""

    def count():
        return rng.choice([0, 2, *[1] * 15])

    def items():
        return [random_item(rng) for _ in range(count())]

    def flag():
        return rng.random() < 0.3

    if kind == "list":
        push = a.Push(items(), flag(), flag())
        return rng.choice([push, push, a.Pop(count(), flag(), not flag())])
    if kind == "zset":
        scores = rng.choices([-inf, -0.0, 0.0, nan, *map(float, range(-2, 9))], k=count())
        options = rng.choice([{"only": "new"}, {"change": "less"}, {"increment": True}])
        put = a.PutScores(items(), scores, **(options if flag() else {}))
    else:
        put = a.Put(items(), items() if kind == "hash" or flag() else [], flag())
    look_up = a.LookUp(items(), "ranks" if flag() else "values")
    return rng.choice([put, put, look_up, a.Remove(items())])


def effect_of(kind, before, action):
    try:
        after, outcome = execute(kind, before, action)
    except RefusedActionError as refused:
        return before, refused.code, str(refused)
    except tree.GapError as gap:
        return before, gap.wanted
    return after, after is before, repr(outcome)  # -0.0 differs from 0.0, and True from 1.


@pytest.mark.slow
@pytest.mark.usefixtures("page_limits")
@pytest.mark.parametrize("kind", ["list", "hash", "set", "zset"])
def test_actions_equal_the_general_path_on_whole_and_partial_trees(kind):
    rng = random.Random(0)
    value = None
    for _ in range(STEPS):
        action = random_action(rng, kind)
        copy = copy_of(execute(None, value, a.ReadPages())[1])
        fast = [effect_of(kind, before, action) for before in (value, copy)]
        with pytest.MonkeyPatch.context() as patch:
            patch.setitem(FAST_PATHS, kind, {})
            assert fast == [effect_of(kind, before, action) for before in (value, copy)], action
        value = fast[0][0] if rng.random() < 0.995 else None


@pytest.mark.usefixtures("page_limits")
def test_changing_one_key_equals_the_general_update():
    rng = random.Random(0)
    root = None
    values = {}
    for step in range(STEPS):
        key = random_item(rng) if step % 5 else b"z%04d" % step
        value = random_item(rng) if step % 3 else None
        expected = sorted_tree.updated(root, [key], lambda _key, _old, value=value: value)

        assert sorted_tree.value_of(root, key) == values.get(key)
        assert sorted_tree.with_value(root, key, value) == (expected, values.get(key))
        root, values[key] = expected, value


def test_an_existing_field_is_read_and_changed_without_unpacking_its_page(monkeypatch):
    value, _ = execute("hash", None, a.Put([b"a", b"b"], [b"b", b"a"]))
    monkeypatch.delattr(sorted_tree, "items_of")
    monkeypatch.delattr(splices, "items_of")

    value, _ = execute("hash", value, a.Put([b"b"], [b"c"]))

    assert execute("hash", value, a.LookUp([b"b"]))[1].values == [b"c"]
