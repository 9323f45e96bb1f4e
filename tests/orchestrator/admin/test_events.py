"""Events of several nodes are sorted by their times."""

from contextlib import closing
from types import SimpleNamespace

import pytest

from orchestrator.admin.observe import events
from orchestrator.admin.observe.events import listen_in_order

from .scripted import GONE


@pytest.fixture
def order_of(monkeypatch):
    """Return the order in which events are reported; each comes with its time of arrival."""

    def listen(*arrivals):
        now = [0.0]
        monkeypatch.setattr(events.time, "monotonic", lambda: now[0] / 1_000)

        def arrive(*_arguments, **_options):
            for at_ms, event in arrivals:
                now[0] = at_ms
                yield event

        monkeypatch.setattr(events, "subscribe", arrive)
        return [event["node"] for event in listen_in_order(SimpleNamespace(nodes=[]))]

    return listen


def at(t_ms, node):
    return {"t_ms": t_ms, "node": node}


def test_late_events_are_sorted_by_time(order_of):
    assert order_of((10.0, at(9.0, "b")), (11.0, at(8.0, "a")), (12.0, at(10.0, "c"))) == list(
        "abc"
    )


def test_events_with_equal_times_keep_their_order(order_of):
    assert order_of(*((10.0, at(0.0, node)) for node in "cab")) == list("cab")


def test_event_is_emitted_before_much_later_arrivals(order_of):
    assert order_of((1.0, at(1.0, "a")), (500.0, None), (501.0, at(0.5, "b"))) == list("ab")


def test_the_time_to_connect_over_a_slow_link_is_neither_counted_nor_reported(monkeypatch):
    monkeypatch.setattr(events, "LOST_SECONDS", 0)
    notes = []

    with closing(events.subscribe([GONE], 1, 0, note=notes.append, link_seconds=3_600)) as polls:
        assert [next(polls), next(polls), notes] == [None, None, []]
