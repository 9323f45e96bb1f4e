"""Events of several nodes, told in the order of their times."""

from types import SimpleNamespace

import pytest

from orchestrator.admin.observe import events
from orchestrator.admin.observe.events import listen_in_order


@pytest.fixture
def heard(monkeypatch):
    """Have these events arrive, each with the moment of its arrival."""

    def hear(*arrivals):
        now = [0.0]
        monkeypatch.setattr(events.time, "monotonic", lambda: now[0] / 1_000)

        def arrive(*_arguments):
            for at_ms, event in arrivals:
                now[0] = at_ms
                yield event

        monkeypatch.setattr(events, "subscribe", arrive)
        return [event["node"] for event in listen_in_order(SimpleNamespace(nodes=[]))]

    return hear


def at(t_ms, node):
    return {"t_ms": t_ms, "node": node}


def test_late_events_are_sorted_by_time(heard):
    assert heard((10.0, at(9.0, "b")), (11.0, at(8.0, "a")), (12.0, at(10.0, "c"))) == [*"abc"]


def test_events_with_equal_times_keep_their_order(heard):
    assert heard(*((10.0, at(0.0, node)) for node in "cab")) == [*"cab"]


def test_event_is_emitted_before_much_later_arrivals(heard):
    """Held back for ever, it would be told at the end only."""
    assert heard((1.0, at(1.0, "a")), (500.0, None), (501.0, at(0.5, "b"))) == [*"ab"]
