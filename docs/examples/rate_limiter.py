"""Limit the calls of each customer, with one count for all processes of a service.

    bin/cluster up
    .venv/bin/python docs/examples/rate_limiter.py ada

The sixth call within ten seconds is refused. There is one key for each customer. `incr` creates it
with a time to live, and counts atomically. When the key expires, the count begins again.
"""

import sys

from raftcache import Client
from raftcache.client import RequestError

CALLS_MAX = 5
WINDOW_SECONDS = 10.0
ANSWER_SECONDS = 1.0


class RateLimiter:
    """Allows a number of calls in a window of time that begins with the first call."""

    def __init__(
        self, cache: Client[bytes], *, calls: int = CALLS_MAX, window: float = WINDOW_SECONDS
    ) -> None:
        self._counts = cache.namespace("calls/")
        self._calls = calls
        self._window = window

    def allows(self, customer: str) -> bool:
        """Count a call, and return whether it is allowed.

        If the cache does not answer, the call is allowed: the limit protects the service, and one
        call too many is better than an outage.
        """
        try:
            count = self._counts.incr(customer, ttl=self._window, timeout=ANSWER_SECONDS)
        except RequestError:
            return True
        return count <= self._calls


def main(arguments: list[str]) -> int:
    """Make a call for a customer; exit code 1: refused."""
    if len(arguments) != 1:
        print("usage: rate_limiter.py CUSTOMER", file=sys.stderr)
        return 64
    (customer,) = arguments
    with Client.local() as cache:
        if RateLimiter(cache).allows(customer):
            print(f"{customer} is served")
            return 0
    print(f"{customer} has called {CALLS_MAX} times in {WINDOW_SECONDS:g} s: later, please")
    return 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
