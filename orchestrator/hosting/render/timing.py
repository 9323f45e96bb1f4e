"""Chooses Raft's timeouts for links with a given round-trip time.

The election timeout has to be an order of magnitude longer than a round trip (section 5.6 of the
Raft paper), or late heartbeats and split votes cause elections. It also has to be longer than the
pauses of a process and its disk, which sets the least values.
"""

import msgspec

from ..config.spec import Spec

ROUND_TRIPS_PER_HEARTBEAT = 3
ROUND_TRIPS_PER_TIMEOUT_MIN = 10
ROUND_TRIPS_PER_TIMEOUT_MAX = 20
"""The range is many times as wide as a vote takes, so that two nodes seldom ask at once."""
MEASURED_ROUND_TRIP_MS_MAX = 600
"""The longest round trip at which gateways have served (docs/internals/benchmarks.md)."""
TOO_LONG = (
    f"with round trips above {MEASURED_ROUND_TRIP_MS_MAX}ms, commands through a gateway may time"
    " out, and above 3s, nodes may not connect; put the hosts closer together"
)


def with_round_trip(spec: Spec, round_trip_ms: int) -> Spec:
    """Return the spec with timeouts for this round-trip time. The defaults fit up to 10 ms."""
    least = Spec()
    return msgspec.structs.replace(
        spec,
        heartbeat_ms=max(least.heartbeat_ms, ROUND_TRIPS_PER_HEARTBEAT * round_trip_ms),
        election_timeout_min_ms=max(
            least.election_timeout_min_ms, ROUND_TRIPS_PER_TIMEOUT_MIN * round_trip_ms
        ),
        election_timeout_max_ms=max(
            least.election_timeout_max_ms, ROUND_TRIPS_PER_TIMEOUT_MAX * round_trip_ms
        ),
    )
