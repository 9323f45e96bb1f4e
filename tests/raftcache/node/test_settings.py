"""Conversion of milliseconds to ticks."""

import pytest

from raftcache.node.settings_file import options_of, tick_ms_of
from raftcache.settings import SharedSettings


@pytest.mark.parametrize(
    ("milliseconds", "tick_ms", "ticks"),
    [
        ((50, 150, 300), 10, (5, 15, 30)),
        ((100, 1_000, 2_000), 20, (5, 50, 100)),
        ((10, 50, 50), 2, (5, 25, 25)),
        ((4, 20, 40), 1, (4, 20, 40)),
        ((1, 2, 3), 1, (1, 2, 3)),
    ],
)
def test_timings_in_ticks(
    milliseconds: tuple[int, int, int], tick_ms: int, ticks: tuple[int, int, int]
) -> None:
    heartbeat_ms, least_ms, most_ms = milliseconds
    settings = SharedSettings(
        heartbeat_ms=heartbeat_ms, election_timeout_min_ms=least_ms, election_timeout_max_ms=most_ms
    )

    options = options_of(settings)

    assert tick_ms_of(settings) == tick_ms
    assert (
        options.heartbeat_ticks,
        options.election_ticks_min,
        options.election_ticks_max,
    ) == ticks
