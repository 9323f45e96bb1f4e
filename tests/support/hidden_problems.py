"""Hides four problems in a cluster under load, for the tests of `inspect` and of the live page."""

import itertools
import threading
from contextlib import contextmanager, suppress

from raftcache import Client
from raftcache.client.requests.routing import Kind
from raftcache.client.requests.specs import RequestSpec
from raftcache.errors import RequestError

from .waiting import BOUND_S, wait_until

LARGE_PREFIX = "thumbnails/"
HOT_KEY = "settings:theme"
SLOW_OP, SLOW_KEY = "range", "orders:"
STUCK_QUEUE, FAILURE = "mail", "ConnectionRefusedError: the mail server is down"
WAITING_JOBS, FAILED_JOBS = 30, 3
_ORDERS = 10_000
_ALL_ORDERS = {"op": SLOW_OP, "prefix": SLOW_KEY, "limit": _ORDERS}
_REPORT = RequestSpec("batch", {"ops": [_ALL_ORDERS] * 3}, Kind.READ, dict)
"""Three times, so that it is slow on a fast host too."""


def _fill(client):
    client.set_many({f"{LARGE_PREFIX}{number}": bytes(100_000) for number in range(60)})
    client.set_many({f"{SLOW_KEY}{number}": "paid" for number in range(_ORDERS)})
    client.set_many({f"user:{number}:name": "Ada" for number in range(500)}, ttl=3_600)
    client.set(HOT_KEY, "dark")
    healthy = client.queue("invoices")
    healthy.put("1")
    healthy.get().ack()
    stuck = client.queue(STUCK_QUEUE, max_attempts=1)
    stuck.put_many(["hello"] * (WAITING_JOBS + FAILED_JOBS))
    for _ in range(FAILED_JOBS):
        with suppress(ConnectionRefusedError), stuck.get():
            raise ConnectionRefusedError(FAILURE.partition(": ")[2])


def _load(client, stop, rounds):
    """Use many keys a little and one a lot. Now and then, read all orders in one request."""
    for turn in itertools.count():
        with suppress(RequestError):  # A busy host may cause an election.
            if turn % 100 == 0:
                client._perform(_REPORT, None)
            client.get(HOT_KEY)
            client.get(f"user:{turn % 500}:name")
            client.set(f"visit:{turn % 200}", "1", ttl=60)
            rounds.append(turn)
        if stop.wait(0.01):
            return


@contextmanager
def hidden_problems(endpoints):
    """Fill a running cluster, and keep a load on it until the block ends."""
    stop, rounds = threading.Event(), []
    with Client(endpoints, timeout=BOUND_S) as client:
        _fill(client)
        thread = threading.Thread(target=_load, args=(client, stop, rounds))
        thread.start()
        try:
            wait_until(lambda: rounds, "the load runs")
            yield
        finally:
            stop.set()
            thread.join()
