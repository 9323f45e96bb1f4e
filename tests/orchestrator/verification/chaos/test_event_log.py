"""The event log of a run: every event once, in the order of time."""

from orchestrator.verification.chaos.event_log import EventLog


def test_late_events_are_sorted_into_place_on_stop() -> None:
    """A busy host delivers a node's events when those of others are written already."""
    log = EventLog([])
    log.add(5, "fault")
    log.stop()

    log.add(3, "role")
    log.add(4, "role")
    log.stop()

    assert [(line["t_ms"], line["kind"]) for line in log.events] == [
        (3, "role"),
        (4, "role"),
        (5, "fault"),
    ]
