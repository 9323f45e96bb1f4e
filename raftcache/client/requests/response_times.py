"""The time limits of routing, and how long a node may take before another is asked, too. No I/O.

That time is estimated like the retransmission timer of TCP (RFC 6298): the smoothed response time
plus four times its mean deviation. If it is too short, a busy cluster gets every request twice. So
it has bounds, and :mod:`.routing` doubles it after each timeout.

The time that a request needs because of its size (:func:`work_ms`) is added to each timeout and not
included in the estimate. So large requests get more time, and small ones still detect a failed
leader quickly.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

import msgspec

_OPERATION_MS: Final = 0.2
_BYTE_MS: Final = 0.2 / 1024
"""The maximum time for operations and bytes on a busy host, about ten times the usual time. Too
small: large requests are sent twice. Too large: they wait longer after the leader has failed."""

_SHARE_OF_NEW = 1 / 8
_SHARE_OF_NEW_DEVIATION = 1 / 4
_DEVIATIONS = 4
ROUND_TRIPS = 6
"""What a request needs over a new connection, which takes five if it is encrypted."""
_PROBE_S_MAX = 30.0
"""After this time, a connection without a sign of its host is closed anyway."""


class RoutingLimits(msgspec.Struct, frozen=True):
    """The time limits of routing, in milliseconds."""

    connect_ms: float = 250
    """The timeout for connecting to a node. Too small: a busy node seems to be down."""
    silence_ms: float = 100
    """The first timeout of a request that can be retried, before response times are known. It is
    doubled after each timeout. Too small: slow nodes get unnecessary requests and even more work.
    Too large: a client waits for a failed node while others could answer."""
    silence_ms_min: float = 75
    silence_ms_max: float = 2_000
    rest_ms: float = 250
    """For how long a node is avoided after it did not answer."""
    search_ms: float = 1_000
    """How long a node may hold a write if it is not known to be the leader, or any node a request
    that can be retried. A node without a leader holds requests. If it is cut off from the
    majority, it would hold them until the deadline. For a request that can be retried, it is
    doubled whenever a node has needed more time."""
    backoff_ms: float = 4
    """The pause before a refused request is retried, doubled each time, with jitter."""
    backoff_ms_max: float = 100
    stranger_ms: float = 10_000
    """For how long an unreachable leader that is not one of the configured endpoints is avoided,
    for example behind a network address translation. Meanwhile the known nodes forward requests."""
    probe_ms: float = 1_000
    """The same after further attempts, which delay no call because they do not wait for the
    connection. Too large: that connection is closed as unused before the next attempt."""
    member_ms: float = 500
    """For how long a member that the client was not given is avoided after a failure, while all
    given endpoints fail, too. Too small: unreachable members delay the return to the given
    endpoints."""
    last_try_ms: float = 200
    """A refused write is not retried if less time than this is left. Too small: refusals become
    unknown outcomes. Too large: calls fail earlier than necessary."""
    redirects_max: int = 3
    """How many redirects to another leader are followed without a pause. Two nodes may briefly
    redirect to each other."""


def work_ms(fields: Mapping[str, Any]) -> float:
    """Return how long a busy cluster may need for a request because of its size."""
    operations = fields.get("ops")
    if operations is None:
        if "keys" in fields:
            return _OPERATION_MS * len(fields["keys"])
        return _BYTE_MS * len(fields.get("value", b""))
    size_bytes = sum([len(operation.get("value", b"")) for operation in operations])
    return _OPERATION_MS * len(operations) + _BYTE_MS * size_bytes


@dataclass(slots=True)
class RoundTrip:
    """How long the last request of a client took, in any of its threads.

    Some requests get less time than the client's timeout, so that an outage does not delay a short
    wait or the end of a program. Their limits grow with this, or they would fail on a slow link.
    """

    timeout_ms: float = math.inf
    """The timeout of the client."""
    last_ms: float | None = None
    """None: no node has answered yet."""
    shortest_ms: float = math.inf
    """An upper bound for the delay of the link, which neither load nor an election raises."""

    def record(self, taken_ms: float) -> None:
        """Record how long a request took."""
        self.last_ms = taken_ms
        if taken_ms < self.shortest_ms:  # noqa: PLR1730 - faster than min(), in every call
            self.shortest_ms = taken_ms

    def extend(self, limit_ms: float) -> float:
        """Return a limit for a fast link plus the delay of this link, up to the timeout."""
        extended_ms = limit_ms + ROUND_TRIPS * (self.last_ms or 0)
        return max(limit_ms, min(extended_ms, self.timeout_ms))

    def extend_s(self, seconds: float) -> float:
        """Do the same as :meth:`extend`, in seconds."""
        return self.extend(seconds * 1_000) / 1_000

    @property
    def probe_s(self) -> float:
        """The timeout of a request that only measures the round trip."""
        return min(self.timeout_ms / 1_000, _PROBE_S_MAX)


@dataclass(slots=True)
class ResponseTimes:
    """An estimate of response times, in milliseconds."""

    options: RoutingLimits
    """Has the timeout before the first measurement, and the bounds."""
    _mean_ms: float = -1
    """Negative before the first measurement."""
    _deviation_ms: float = 0

    @property
    def silence_ms(self) -> float:
        """How long to wait for a node before another one is asked, too."""
        if self._mean_ms < 0:
            return self.options.silence_ms
        learnt = self._mean_ms + _DEVIATIONS * self._deviation_ms
        return min(max(learnt, self.options.silence_ms_min), self.options.silence_ms_max)

    def learn(self, answered_in_ms: float) -> None:
        """Add a measured response time."""
        if self._mean_ms < 0:
            self._mean_ms, self._deviation_ms = answered_in_ms, answered_in_ms / 2
            return
        off = abs(answered_in_ms - self._mean_ms)
        self._deviation_ms += _SHARE_OF_NEW_DEVIATION * (off - self._deviation_ms)
        self._mean_ms += _SHARE_OF_NEW * (answered_in_ms - self._mean_ms)
