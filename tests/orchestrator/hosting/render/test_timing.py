"""The timeouts for a given round-trip time."""

import pytest

from orchestrator.hosting.config.cluster_file import parse_spec
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.render.timing import with_round_trip


@pytest.mark.parametrize("round_trip", [0, 1, 10])
def test_the_defaults_fit_short_round_trips(round_trip):
    assert with_round_trip(Spec(), round_trip) == Spec()


@pytest.mark.parametrize("round_trip", [11, 17, 50, 300, 10_000])
def test_long_round_trips_get_valid_and_much_longer_timeouts(round_trip):
    spec = with_round_trip(Spec(), round_trip)
    low, high = spec.election_timeout_min_ms, spec.election_timeout_max_ms

    assert low >= 10 * round_trip
    assert high - low >= 10 * round_trip
    text = f"raft: {{heartbeat: {spec.heartbeat_ms}ms, election_timeout: {low}ms-{high}ms}}"
    assert parse_spec(text.encode()).spec == spec
