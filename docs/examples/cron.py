"""Run a periodic job in exactly one of many processes, and continue when that process dies.

    bin/cluster up
    .venv/bin/python docs/examples/cron.py first 5 &
    .venv/bin/python docs/examples/cron.py second 5 &
    kill -9 %1

All processes are candidates, and the leader runs the job every 5 seconds. It records each run
before it begins, so an interrupted run is not repeated before the next one is due. The record is
written with a fence: a process that has lost the leadership, and does not know it yet, can't write.
"""

import signal
import sys
import time

from raftcache import Client
from raftcache.client import Fenced, RequestError
from raftcache.client.recipes import Election, Held, LeaseLost

LAST = "cron/last"
"""When the last run began, as calendar time, because it must outlive any process."""
RUNS = "cron/runs"
SESSION_SECONDS = 3.0
"""How long after the death of the leader another process takes over."""
LOOK_SECONDS = 0.1


def job(name: str, run: int) -> None:
    """Do the work; here, print a line."""
    print(f"{name}: run {run}", flush=True)


def lead(cache: Client[bytes], leadership: Held, name: str, period: float) -> None:
    """Run the job whenever it is due, while this process leads."""
    while not leadership.at_risk:
        due = float(cache.get(LAST, 0)) + period
        if time.time() < due:
            time.sleep(LOOK_SECONDS)
            continue
        cache.set(LAST, repr(time.time()), fence=leadership.fence)
        job(name, cache.incr(RUNS, fence=leadership.fence))


def main(arguments: list[str]) -> int:
    """Take part in the election, again and again, until interrupted."""
    if len(arguments) != 2:
        print("usage: cron.py NAME SECONDS", file=sys.stderr)
        return 64
    name = arguments[0]
    period = float(arguments[1])
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with Client.local(session_ttl=SESSION_SECONDS) as cache:
        try:
            while True:
                try:
                    with Election(cache, "cron", candidate=name) as leadership:
                        print(f"{name} leads", flush=True)
                        lead(cache, leadership, name, period)
                except (Fenced, LeaseLost, RequestError) as error:
                    print(f"{name} tries again: {error}", flush=True)
                    time.sleep(LOOK_SECONDS)
        except KeyboardInterrupt:
            return 0  # the end of the blocks has released the leadership


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
