"""Random actions on whole and partial trees give the same results as a simple model."""

import random
from collections import Counter
from math import inf, nan
from typing import get_args

import msgspec
import pytest

from raftcache.store.collections import actions as a
from raftcache.store.collections import pages, tree
from raftcache.store.collections.execute import execute, growth, result_bytes
from raftcache.store.collections.outcome import Outcome, RefusedActionError
from raftcache.store.collections.partial import copy_of, filled
from raftcache.store.collections.streams import ID_PART_MAX, pack_id, unpack_id
from raftcache.store.collections.values import from_pages, pages_of

SCORES = [-inf, -2.5, -0.0, 0.0, 1.0, 1.5, 7.0, 1e300, inf]


@pytest.fixture
def deep_trees(monkeypatch):
    monkeypatch.setattr(pages, "PAGE_ITEMS_MAX", 4)
    monkeypatch.setattr(tree, "CHILDREN_MAX", 3)


class Model:
    """A collection as a list of pairs, written without regard to speed."""

    def __init__(self, kind):
        self.kind = kind
        self.pairs = []
        self.last = (0, 0)

    def ordered(self, selection=None):
        if self.kind == "list":
            return list(self.pairs)
        if self.kind == "zset" and not isinstance(selection, a.Members):
            return sorted(self.pairs, key=lambda pair: pair[::-1])
        return sorted(self.pairs)

    def selected(self, selection, *, reverse=False):
        pairs = self.ordered(selection)[:: -1 if reverse else 1]
        if isinstance(selection, a.Ranks):
            first, last = (
                n + len(pairs) if n < 0 else n for n in (selection.first, selection.last)
            )
            return [pair for rank, pair in enumerate(pairs) if first <= rank <= last]
        s = selection
        part = int(isinstance(s, a.Scores))
        return [
            pair
            for pair in pairs
            if (s.low is None or (pair[part] > s.low if s.low_open else pair[part] >= s.low))
            and (s.high is None or (pair[part] < s.high if s.high_open else pair[part] <= s.high))
        ]

    def drop(self, pairs):
        dropped = set(map(id, pairs))
        self.pairs = [pair for pair in self.pairs if id(pair) not in dropped]
        return len(pairs)

    def store(self, member, value):
        self.pairs = [pair for pair in self.pairs if pair[0] != member] + [[member, value]]

    def fields(self, pairs):
        name = {"zset": "scores", "hash": "values", "stream": "values"}.get(self.kind)
        extra = {name: [value for _, value in pairs]} if name else {}
        return {"members": [member for member, _ in pairs], "count": len(pairs), **extra}

    def matches(self, element, reverse):
        ranks = [rank for rank, pair in enumerate(self.pairs) if pair[0] == element]
        return ranks[:: -1 if reverse else 1]

    def on_count(self, action, _):
        return {"count": len(self.selected(action.selection))}

    def on_slice(self, action, _):
        pairs = self.selected(action.selection, reverse=action.reverse)
        return self.fields(pairs[action.offset :][: action.limit])

    def on_lookup(self, action, _):
        if action.wanted == "ranks":
            ranks = {pair[0]: rank for rank, pair in enumerate(self.ordered())}
            return {"numbers": list(map(ranks.get, action.members))}
        found = list(map(dict(self.pairs).get, action.members))
        return {"scores" if self.kind == "zset" else "values": found}

    def on_find(self, action, _):
        limit = action.examined_max or len(self.pairs)
        ranks = [
            rank
            for rank in self.matches(action.element, action.reverse)
            if (len(self.pairs) - 1 - rank if action.reverse else rank) < limit
        ]
        return {"numbers": ranks[action.offset :][: action.limit]}

    def on_sample(self, action, outcome):
        assert not Counter(outcome.members) - Counter(member for member, _ in self.pairs)
        return {"count": min(action.count, len(self.pairs))}

    def on_poprandom(self, action, outcome):
        expected = self.on_sample(action, outcome)
        self.drop([pair for pair in self.pairs if pair[0] in outcome.members])
        return expected

    def on_push(self, action, _):
        for element in action.elements:
            self.pairs.insert(0 if action.left else len(self.pairs), [element, b""])
        return {}

    def on_pop(self, action, _):
        pairs = self.selected(a.Ranks(), reverse=action.last)[: action.count]
        self.drop(pairs)
        return self.fields(pairs)

    def on_put(self, action, _):
        before = len(self.pairs)
        for position, member in enumerate(action.members):
            self.store(member, action.values[position] if action.values else b"")
        return {"count": len(self.pairs) - before}

    def on_putscores(self, action, _):
        before = len(self.pairs)
        updated = 0
        for member, given in zip(action.members, action.scores, strict=True):
            old = dict(self.pairs).get(member)
            score = old + given if action.increment and old is not None else given
            if old is None:
                allowed = action.only != "existing"
            else:
                moves = {
                    None: score < old or score > old,
                    "greater": score > old,
                    "less": score < old,
                }
                allowed = action.only != "new" and moves[action.change]
            if allowed:
                self.store(member, score)
                updated += old is not None
        return {"count": len(self.pairs) - before, "updated": updated}

    def on_increment(self, action, _):
        old = dict(self.pairs).get(action.member, b"0")
        if not old.isdigit():
            return {"unmet": "not_a_number"}
        self.store(action.member, b"%d" % (int(old) + action.by))
        return {"values": [dict(self.pairs)[action.member]]}

    def on_remove(self, action, _):
        return {"count": self.drop([pair for pair in self.pairs if pair[0] in action.members])}

    def on_removerange(self, action, _):
        return {"count": self.drop(self.selected(action.selection)[: action.limit])}

    def on_trim(self, action, _):
        self.pairs = self.selected(action.ranks)
        return {}

    def on_replace(self, action, _):
        if not -len(self.pairs) <= action.rank < len(self.pairs):
            return {"count": 0}
        self.pairs[action.rank] = [action.element, b""]
        return {"count": 1}

    def on_insert(self, action, _):
        ranks = self.matches(action.pivot, False)[:1]
        for rank in ranks:
            self.pairs.insert(rank + action.after, [action.element, b""])
        return {"count": len(ranks)}

    def on_removeequal(self, action, _):
        ranks = self.matches(action.element, action.reverse)[: action.limit]
        return {"count": self.drop([self.pairs[rank] for rank in ranks])}

    def on_addentry(self, action, _):
        self.last = max((action.time_ms, 0), (self.last[0], self.last[1] + 1))
        self.store(pack_id(*self.last), action.value)
        return {"last_id": pack_id(*self.last)}


def random_action(rng, kind):
    def member():
        if kind == "stream":
            return pack_id(rng.randrange(3), rng.randrange(150))
        return rng.choice([b"", b"\xff", b"a"]) + b"%d" % rng.randrange(1, 60) * rng.randrange(2)

    def flag():
        return rng.random() < 0.5

    def rank():
        return rng.randrange(-70, 70)

    members = [member() for _ in range(rng.choice([1, 1, 3, 25]))]
    limit = rng.choice([None, 0, 1, 3, 10])
    selections = [a.Ranks(rank(), rank())]
    if kind != "list":
        selections += [a.Members(rng.choice([None, member()]), member(), flag(), flag())]
    if kind == "zset":
        selections += [a.Scores(rng.choice(SCORES), rng.choice(SCORES), flag(), flag())]
    selection = rng.choice(selections)
    only = rng.choice([None, None, "new", "existing"])
    change = rng.choice([None, None, "greater", "less"])
    additions = {
        "list": a.Push(members, flag()),
        "set": a.Put(members),
        "hash": a.Put(members, [member() for _ in members]),
        "zset": a.PutScores(members, rng.choices(SCORES, k=len(members)), only, change),
        "stream": a.AddEntry(member(), rng.randrange(3), at_least=True),
    }
    choices = [
        *[additions[kind]] * (25 if kind == "stream" else 3),
        a.Count(selection),
        a.Slice(selection, flag(), rng.randrange(3), limit),
        a.Sample(rng.getrandbits(63), rng.randrange(9)),
        a.Pop(rng.randrange(5), flag()),
        a.RemoveRange(selection, limit),
    ]
    if kind == "list":
        choices += [
            a.Find(member(), flag(), rng.randrange(2), limit, rng.choice([None, 20])),
            a.Trim(a.Ranks(rng.randrange(6), rng.choice([-1, -7, rank()]))),
            a.Replace(rank(), member()),
            a.Insert(member(), member(), flag()),
            a.RemoveEqual(member(), limit, flag()),
        ]
    else:
        choices += [
            a.LookUp(members, rng.choice(["values", "ranks"])),
            a.Remove(members[:4]),
            a.PopRandom(rng.getrandbits(63), rng.randrange(4)),
        ]
    if kind == "hash":
        choices += [a.Increment(member(), rng.randrange(9))]
    if kind == "zset":
        choices += [a.PutScores([member()], [rng.choice(SCORES)], only, change, increment=True)]
    return rng.choice(choices)


def over_the_wire(outcome):
    return msgspec.msgpack.decode(msgspec.msgpack.encode(outcome), type=Outcome)


def reloaded(value):
    trees = [[pages.page_from(page.data, value.width) for page in part] for part in pages_of(value)]
    return from_pages(value.type, trees, value.last_id)


def built(kind, *actions):
    value = None
    for action in actions:
        value, _ = execute(kind, value, action)
    return value


@pytest.mark.slow
@pytest.mark.usefixtures("deep_trees")
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("kind", a.COLLECTION_TYPES)
def test_actions_agree_with_a_model_also_after_reloading_the_pages(kind, seed):
    rng = random.Random(seed)
    model = Model(kind)
    value = None
    for _ in range(700):
        action = random_action(rng, kind)
        twin, twin_outcome = execute(kind, value and reloaded(value), action)
        value, outcome = execute(kind, value, action)
        expected = getattr(model, f"on_{type(action).__name__.lower()}")(action, outcome)

        assert {name: getattr(outcome, name) for name in expected} == expected, action
        assert twin_outcome == outcome
        assert outcome.length == len(model.pairs)
        assert (twin and (twin.digest, twin.size)) == (value and (value.digest, value.size))
        everything = execute(kind, value, a.Slice(a.Ranks()))[1]
        for name, items in model.fields(model.ordered()).items():
            assert repr(getattr(everything, name)) == repr(items)  # -0.0 differs from 0.0


@pytest.mark.slow
@pytest.mark.usefixtures("deep_trees")
@pytest.mark.parametrize("room_bytes", [0, 2000])
@pytest.mark.parametrize("kind", a.COLLECTION_TYPES)
def test_a_partial_copy_fetches_pages_until_it_gives_the_same_outcomes(kind, room_bytes):
    rng = random.Random(room_bytes)
    value = None
    fetches = 0
    for _ in range(60):
        original = value

        def fetch(wanted, original=original):
            action = a.ReadPages(wanted, rng.randrange(3))
            return over_the_wire(execute(None, original, action, room_bytes)[1])

        copy = copy_of(fetch([]))
        for _ in range(10):
            action = random_action(rng, kind)
            value, expected = execute(kind, value, action)
            for _ in range(500):
                try:
                    copy, outcome = execute(kind, copy, action)
                    break
                except tree.GapError as gap:
                    copy = filled(copy, fetch(gap.wanted))
                    fetches += 1
            assert outcome == expected, action
    assert fetches > 50


def test_every_action_on_elements_but_the_read_of_pages_is_modelled():
    rng = random.Random(0)
    drawn = {type(random_action(rng, kind)) for kind in a.COLLECTION_TYPES for _ in range(300)}

    assert drawn == set(get_args(a.Action)) - {a.ReadPages} - a.GROUP_ACTIONS


def test_a_partial_copy_wants_the_pages_of_all_members_at_once():
    members = [b"%06d" % number for number in range(10_000)]
    value = built("set", a.Put(members))
    copy = copy_of(execute(None, value, a.ReadPages())[1])
    action = a.LookUp(members[::1000])

    with pytest.raises(tree.GapError) as gap:
        execute("set", copy, action)
    fetched = execute(None, value, a.ReadPages(gap.value.wanted))[1]

    assert execute("set", filled(copy, fetched), action)[1].count == 10
    assert result_bytes(fetched) < value.size / 4


@pytest.mark.parametrize("left", [False, True])
def test_a_change_shares_all_other_pages_and_a_growing_end_fills_its_pages(left):
    before = built("list", *[a.Push([b"x" * 16], left)] * 2560)
    after, _ = execute("list", before, a.Replace(1000, b"y"))

    old, new = (list(pages_of(value)[0]) for value in (before, after))
    assert [page.count for page in old] == [256] * 10
    assert sum(page is not other for page, other in zip(old, new, strict=True)) == 1


def test_a_rank_is_found_after_an_earlier_page_has_shrunk():
    value = built("set", a.Put([b"%04d" % number for number in range(1, 300)]))
    value, _ = execute("set", value, a.Remove([b"0001"]))

    assert execute("set", value, a.LookUp([b"0299"], "ranks"))[1].numbers == [297]


def test_descending_members_do_not_get_a_page_each():
    value = built(
        "set", *[a.Put([b"%06d" % number]) for number in [*range(128), *range(999, 128, -1)]]
    )

    assert len(list(pages_of(value)[0])) < 25


def test_a_large_element_has_a_page_of_its_own():
    value = built("list", a.Push([b"a", b"b"]), a.Insert(b"b", bytes(5000)))

    assert [page.count for page in pages_of(value)[0]] == [1, 1, 1]


@pytest.mark.parametrize(
    ("kind", "action"),
    [
        ("hash", a.Slice(a.Ranks())),
        ("hash", a.LookUp([b"%d" % number for number in range(9)])),
        ("hash", a.Sample(1, 9, repeats=True)),
    ],
)
@pytest.mark.parametrize(("room_bytes", "returned"), [(0, 1), (16_000, 3)])
def test_a_read_returns_what_has_room_and_at_least_one_element(kind, action, room_bytes, returned):
    value = built(kind, a.Put([b"%d" % number for number in range(9)], [bytes(5000)] * 9))

    _, outcome = execute(kind, value, action, room_bytes)

    assert (len(outcome.values), outcome.more) == (returned, True)


@pytest.mark.parametrize(
    ("kind", "action"),
    [
        ("hash", a.Push([b"a"])),
        (None, a.Push([b"a"])),
        ("hash", a.Put([b"a"])),
        ("set", a.Put([b"a"], [b"b"])),
        ("zset", a.PutScores([b"a"], [nan])),
        ("zset", a.PutScores([b"a"], [])),
        ("zset", a.PutScores([], [], increment=True)),
        ("zset", a.Count(a.Scores(nan, 1))),
        ("set", a.Slice(a.Scores(0, 1))),
        ("list", a.RemoveRange(a.Members())),
        ("stream", a.AddEntry(b"", 1, trim=a.RemoveRange(a.Scores(0, 1)))),
    ],
)
def test_an_invalid_action_is_refused(kind, action):
    with pytest.raises(RefusedActionError) as refusal:
        execute(kind, None, action)

    assert refusal.value.code == "bad_request"


def test_the_limit_of_elements_is_exact():
    members = [b"%d" % number for number in range(a.ELEMENTS_MAX)]
    scores = [1.0] * len(members)
    value = built("zset", a.PutScores(members, scores), a.PutScores([b"a", b"b"], [2.0, 2.0]))

    for action in (a.Pop(a.ELEMENTS_MAX + 1), a.Remove([*members, b"a"]), a.Sample(1, 2**63)):
        with pytest.raises(RefusedActionError) as refusal:
            execute("zset", value, action)
        assert refusal.value.code == "too_large"
    assert execute("zset", value, a.Pop(a.ELEMENTS_MAX))[1].length == 2
    outcome = execute("zset", value, a.RemoveRange(a.Ranks(0, -2)))[1]
    assert (outcome.count, outcome.more) == (a.ELEMENTS_MAX, True)
    assert execute("zset", value, a.RemoveRange(a.Ranks()))[0] is None


def test_an_empty_stream_stays_and_its_ids_only_grow():
    value = built("stream", a.AddEntry(b"", 5, ID_PART_MAX, trim=a.RemoveRange(a.Ranks())))

    assert value.length == 0
    assert execute("stream", value, a.AddEntry(b"", 5))[1].unmet == "id_too_small"
    assert unpack_id(execute("stream", value, a.AddEntry(b"", 1, at_least=True))[1].last_id) == (
        6,
        0,
    )
    full, _ = execute("stream", value, a.AddEntry(b"", ID_PART_MAX, ID_PART_MAX))
    assert execute("stream", full, a.AddEntry(b"", 1, at_least=True))[1].unmet == "ids_exhausted"


@pytest.mark.slow
@pytest.mark.parametrize("length", [1, 16, 3000, 50_000])
@pytest.mark.parametrize("kind", ["list", "hash", "set", "zset"])
def test_the_estimate_of_growth_covers_the_new_memory(kind, length):
    rng = random.Random(length)
    value = None
    for number in [1, 1, 200, 1, 30, 200, 1]:
        members = [rng.randbytes(length) for _ in range(number)]
        action = {
            "list": a.Push(members),
            "hash": a.Put(members, members),
            "set": a.Put(members),
            "zset": a.PutScores(members, [rng.random() for _ in members]),
        }[kind]
        size = value.size if value else 0
        declared = growth(kind, action, value)
        value, _ = execute(kind, value, action)

        assert value.size - size <= declared
