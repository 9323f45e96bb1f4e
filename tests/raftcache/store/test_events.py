"""Watch events, compared with a model that keeps every change."""

from typing import NamedTuple

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftcache.common.formats.redis_databases import CHANNELS_PREFIX
from raftcache.store.apply import watch_events
from raftcache.store.apply.watch_events import EventFeed
from raftcache.store.model.records import DELETE, EVICT, EXPIRE, Span
from raftcache.store.model.results import Event, Failure, Watch, WatchResult
from raftcache.store.state.keyspace import Keyspace

KEYS = [b"a", b"ab", b"abc", b"b", b"b\xff", b"\xff\xff"]
KIND_NAMES = {DELETE: "delete", EXPIRE: "expire", EVICT: "evict"}


class Change(NamedTuple):
    kind: str
    rev: int
    key: bytes
    value: bytes | None
    prev: bytes | None


class Model:
    """A list of all changes, beside the keyspace under test."""

    def __init__(self, *, history_changes: int = 10_000, history_bytes: int = 2**20) -> None:
        self.keyspace = Keyspace(history_changes=history_changes, history_bytes=history_bytes)
        self.feed = EventFeed(self.keyspace)
        self.all: list[Change] = []

    def change(self, *changes: tuple[bytes, bytes | None, int]) -> None:
        """Make changes that share a revision: key, value (None: take it away), kind."""
        keyspace = self.keyspace
        if len(changes) > 1:
            keyspace.open_revision()
        rev = keyspace.store_rev + 1
        for key, value, kind in changes:
            before = keyspace.get(key)
            prev = None if before is None else before.value
            if value is not None:
                keyspace.put(key, value, before)
                self.all.append(Change("set", rev, key, value, prev))
            elif before is not None:
                keyspace.remove(key, before, kind)
                self.all.append(Change(KIND_NAMES[kind], rev, key, None, prev))
        if len(changes) > 1:
            keyspace.close_revision()

    def wanted(self, watch: Watch, from_rev: int) -> list[Change]:
        """Return the events that a watch must get, from a revision on."""
        return [
            delivered
            for delivered in self.all
            if delivered.rev >= from_rev
            and (
                delivered.key.startswith(watch.key)
                if watch.is_prefix
                else delivered.key == watch.key
            )
        ]


_single = st.tuples(
    st.sampled_from(KEYS),
    st.none() | st.binary(max_size=40),
    st.sampled_from([DELETE, EXPIRE, EVICT]),
)
_revisions = st.lists(
    st.lists(_single, min_size=1, max_size=4, unique_by=lambda change: change[0]), max_size=30
)
_watches = st.builds(
    Watch,
    key=st.sampled_from([b"", *KEYS]),
    is_prefix=st.booleans(),
    from_rev=st.none(),
    wait_ms=st.just(0),
    prev=st.booleans(),
)


def as_changes(found: list[Event], prev_of: list[Change], *, prev: bool) -> list[Change]:
    """Convert events to the form of the model, with ``prev`` only if it was requested."""
    assert prev or all(event.prev is None for event in found)
    return [
        Change(event.kind, event.rev, event.key, event.value, event.prev if prev else known.prev)
        for event, known in zip(found, prev_of, strict=True)
    ]


def last_of_revision(wanted: list[Change]) -> list[bool]:
    """Return for each change whether it is the last of its revision."""
    revs = [delivered.rev for delivered in wanted]
    return [rev not in revs[number + 1 :] for number, rev in enumerate(revs)]


@pytest.mark.slow
@given(revisions=_revisions, watch=_watches, from_rev=st.integers(1, 40))
def test_watch_returns_all_events_in_log_order(
    revisions: list[list[tuple[bytes, bytes | None, int]]], watch: Watch, from_rev: int
) -> None:
    model = Model()
    for changes in revisions:
        model.change(*changes)
    delivered: list[Event] = []

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(watch_events, "EVENTS_BYTES_MAX", 200)
        next_rev = from_rev
        while next_rev <= model.keyspace.store_rev:
            past = model.feed.past(next_rev)
            assert not isinstance(past, Failure), "all of it is kept"
            result = model.feed.events_for(past, watch)
            assert result.next_rev > next_rev, "each answer leads further"
            assert all(next_rev <= event.rev < result.next_rev for event in result.events)
            assert result.size_bytes <= 200 or len({event.rev for event in result.events}) == 1
            delivered += result.events
            next_rev = result.next_rev

    wanted = model.wanted(watch, from_rev)
    assert as_changes(delivered, wanted, prev=watch.prev) == wanted
    assert [event.is_last for event in delivered] == last_of_revision(wanted)


@given(revisions=_revisions, watch=_watches, every=st.integers(1, 5))
def test_live_watch_gets_all_events_regardless_of_history_size(
    revisions: list[list[tuple[bytes, bytes | None, int]]], watch: Watch, every: int
) -> None:
    model = Model(history_changes=2)
    model.feed.follow()
    delivered: list[Event] = []

    for number, changes in enumerate(revisions, start=1):
        model.change(*changes)
        if number % every == 0:
            delivered += model.feed.events_for(model.feed.take_new_changes(), watch).events
    delivered += model.feed.events_for(model.feed.take_new_changes(), watch).events

    wanted = model.wanted(watch, 0)
    assert as_changes(delivered, wanted, prev=watch.prev) == wanted
    assert [event.is_last for event in delivered] == last_of_revision(wanted)


@given(revisions=_revisions, kept=st.integers(1, 12))
def test_only_revisions_before_the_history_are_reported_as_compacted(
    revisions: list[list[tuple[bytes, bytes | None, int]]], kept: int
) -> None:
    model = Model(history_changes=kept)
    for changes in revisions:
        model.change(*changes)
    everything = Watch(b"", is_prefix=True, from_rev=None, wait_ms=0, prev=False)

    oldest = model.feed.oldest

    assert sum(delivered.rev >= oldest for delivered in model.all) <= kept
    gone = model.feed.past(oldest - 1)
    assert (gone.error, gone.oldest) == ("compacted", oldest)
    for from_rev in (oldest, oldest + 1):
        past = model.feed.past(from_rev)
        assert not isinstance(past, Failure)
        delivered = [event.rev for event in model.feed.events_for(past, everything).events]
        assert delivered == [one.rev for one in model.all if one.rev >= from_rev]


@given(revisions=_revisions, kept=st.integers(1, 40), prefix=st.sampled_from([b"", *KEYS]))
def test_range_at_any_retained_revision_shows_whole_revisions(
    revisions: list[list[tuple[bytes, bytes | None, int]]], kept: int, prefix: bytes
) -> None:
    model = Model(history_changes=kept)
    for changes in revisions:
        model.change(*changes)
    keyspace, span = model.keyspace, Span(prefix, None)

    for at_rev in range(keyspace.oldest_rev, keyspace.store_rev + 1):
        differs = keyspace.undo(span, at_rev)
        shown = [(key, record.value) for key, record in keyspace.scan(span, differs)]
        known = {
            delivered.key: delivered.value for delivered in model.all if delivered.rev <= at_rev
        }
        wanted = [(key, known[key]) for key in sorted(known) if key >= prefix]
        assert shown == [(key, value) for key, value in wanted if value is not None]
        assert keyspace.count(span, differs) == len(shown)


def of_one_key(model: Model, *, prev: bool = False) -> WatchResult:
    past = model.feed.past(model.feed.oldest)
    assert not isinstance(past, Failure)
    return model.feed.events_for(
        past, Watch(b"a", is_prefix=False, from_rev=1, wait_ms=0, prev=prev)
    )


def test_watch_reply_is_limited_to_a_megabyte_and_sets_next_rev() -> None:
    model = Model(history_bytes=2**30)
    for letter in b"0123456789":
        model.change((b"a", bytes([letter]) * 300_000, DELETE))

    result = of_one_key(model)

    assert [event.rev for event in result.events] == [1, 2, 3]
    assert result.next_rev == 4
    assert result.size_bytes <= watch_events.EVENTS_BYTES_MAX


def test_the_watch_of_all_channels_gets_several_large_messages_at_once() -> None:
    model = Model(history_bytes=2**30)
    prefix = CHANNELS_PREFIX
    for letter in b"0123456789":
        model.change((prefix + b"a", bytes([letter]) * 2**20, DELETE))

    watch = Watch(prefix, is_prefix=True, from_rev=1, wait_ms=0, prev=False)
    result = model.feed.events_for(model.feed.past(1), watch)

    assert (len(result.events), result.next_rev) == (7, 8)


def test_events_exactly_at_the_size_limits_are_allowed(monkeypatch: pytest.MonkeyPatch) -> None:
    model = Model()
    for value in (b"12", b"34", b"56"):
        model.change((b"a", value, DELETE))
    size = watch_events.EVENT_OVERHEAD_BYTES + len(b"a12")

    monkeypatch.setattr(watch_events, "EVENTS_BYTES_MAX", 2 * size)
    assert [event.rev for event in of_one_key(model).events] == [1, 2]
    monkeypatch.setattr(watch_events, "EVENTS_BYTES_MAX", 2 * size - 1)
    assert [event.rev for event in of_one_key(model).events] == [1]

    monkeypatch.setattr(watch_events, "EVENTS_BYTES_MAX", 10 * size)
    for limit, omitted in ((size + 2, False), (size + 1, True)):
        monkeypatch.setattr(watch_events, "PREV_BYTES_MAX", limit)
        events = of_one_key(model, prev=True).events
        assert [event.prev_omitted for event in events] == [False, omitted, omitted]

    model.change((b"a", b"78", DELETE), (b"new", b"", DELETE))
    assert of_one_key(model, prev=True).events[-1].prev_omitted
    past = model.feed.past(4)
    assert not isinstance(past, Failure)
    everything = Watch(b"", is_prefix=True, from_rev=4, wait_ms=0, prev=True)
    assert [event.prev_omitted for event in model.feed.events_for(past, everything).events] == [
        True,
        False,
    ]


def test_oversized_revision_is_returned_alone_and_whole() -> None:
    model = Model(history_bytes=2**30)
    model.change((b"a", b"first", DELETE))
    model.change(*[(b"a%d" % number, b"x" * 900_000, DELETE) for number in range(3)])
    model.change((b"a", b"last", DELETE))
    watch = Watch(b"a", is_prefix=True, from_rev=1, wait_ms=0, prev=False)

    answers = []
    next_rev = 1
    for _ in range(3):
        past = model.feed.past(next_rev)
        assert not isinstance(past, Failure)
        answers.append(model.feed.events_for(past, watch))
        next_rev = answers[-1].next_rev

    assert [[event.rev for event in one.events] for one in answers] == [[1], [2, 2, 2], [3]]


def test_previous_values_are_omitted_from_an_oversized_revision() -> None:
    model = Model(history_bytes=2**30)
    keys = [b"a%d" % number for number in range(6)]
    model.change(*[(key, b"x" * 900_000, DELETE) for key in keys])
    model.change(*[(key, None, DELETE) for key in keys])
    past = model.feed.past(2)
    assert not isinstance(past, Failure)

    result = model.feed.events_for(
        past, Watch(b"a", is_prefix=True, from_rev=2, wait_ms=0, prev=True)
    )

    assert [event.kind for event in result.events] == ["delete"] * 6
    assert all(event.prev is None and event.prev_omitted for event in result.events)
    assert result.size_bytes < 1_000
