"""Checks the durations that programs pass, and decides what unusual values mean.

Each function raises ``TypeError`` or ``ValueError`` with the name of the parameter, unless the
value has one evident meaning. docs/reference/client-details.md has the rules for users.
"""

import math
from typing import Any, Final

from raftcache.limits import SESSION_TTL_MS_MAX, TTL_MS_MAX

from .value_codecs import Seconds, seconds_of

TTL_S_MAX: Final = TTL_MS_MAX // 1_000
TIMEOUT_S_MAX: Final = 2_000_000.0
"""The longest timeout of a request, about three weeks. Its milliseconds fit in a 32-bit integer."""
_NO_LIMIT: Final = -1
"""The timeout with which ``threading.Lock.acquire`` waits forever."""


def parse_timeout(timeout: Seconds) -> float:
    """Return the timeout of a request. A negative one has passed, like 0."""
    return min(max(seconds_of(timeout), 0.0), TIMEOUT_S_MAX)


def parse_client_timeout(timeout: Seconds) -> float:
    """Return the default timeout of a client. With -1, every call would fail."""
    seconds = parse_timeout(timeout)
    if timeout == _NO_LIMIT:
        raise ValueError("timeout is -1: it must be a number of seconds, or math.inf for no limit")
    return seconds


def parse_wait(timeout: Seconds | None, name: str = "timeout") -> float:
    """Return how long to wait for a job, an event or a result; ``math.inf``: forever.

    True and False say whether to block, as for ``queue.Queue.get``. A negative number is a
    remaining time that has run out.
    """
    if timeout is None or timeout is True:
        return math.inf
    return 0.0 if timeout is False else max(seconds_of(timeout, name), 0.0)


def parse_acquire_timeout(timeout: Seconds | None) -> float:
    """Like :func:`parse_wait`, for a lock. Here -1 means forever, as for ``threading.Lock``."""
    return math.inf if timeout == _NO_LIMIT else parse_wait(timeout)


def parse_lock_timeout(timeout: Seconds | None) -> float:
    """Return the default timeout of a lock object. False is refused: it could mean "no timeout"."""
    if isinstance(timeout, bool):
        raise TypeError(
            f"timeout is {timeout}: it must be a number of seconds (0: try once), or None to wait"
            " forever"
        )
    return parse_acquire_timeout(timeout)


def parse_delay(delay: Seconds, name: str = "delay") -> float:
    """Return a duration that may be 0, for which False can stand."""
    seconds = 0.0 if delay is False else seconds_of(delay, name)
    if not 0 <= seconds <= TTL_S_MAX:
        raise ValueError(f"{name} is {seconds} s: it must be from 0 to {TTL_S_MAX:,} (100 years)")
    return seconds


def parse_positive(duration: Seconds, name: str) -> float:
    """Return a duration that must be more than 0. It may be infinite."""
    seconds = seconds_of(duration, name)
    if seconds <= 0:
        raise ValueError(f"{name} is {seconds} s: it must be more than 0 seconds")
    return seconds


def ttl_ms_of(ttl: Seconds, name: str = "ttl") -> int:
    """Convert the TTL of a key to milliseconds."""
    is_plain = type(ttl) is int or type(ttl) is float  # most writes have one, so this saves a call
    seconds: Any = ttl if is_plain else seconds_of(ttl, name)
    if not seconds <= TTL_S_MAX:  # also true for NaN
        raise ValueError(f"{name} is {seconds} s: it must be at most {TTL_S_MAX:,} (100 years)")
    ttl_ms: int = round(seconds * 1_000) if seconds > 0 else 0
    if ttl_ms < 1:
        raise ValueError(f"{name} is {seconds} s: it must be at least a millisecond")
    return ttl_ms


def session_ttl_ms_of(session_ttl: Seconds) -> int:
    """Convert the TTL of a session to milliseconds."""
    ms = seconds_of(session_ttl, "session_ttl") * 1_000
    if not math.isfinite(ms) or not 1 <= round(ms) <= SESSION_TTL_MS_MAX:
        raise ValueError(
            f"session_ttl is {session_ttl!r}: it must be a number of seconds from 0.001 to"
            f" {SESSION_TTL_MS_MAX // 1_000} (a day)"
        )
    return round(ms)
