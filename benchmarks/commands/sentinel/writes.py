"""Cuts off the primary of Redis with Sentinel, and the leader of this cache, under the same writes.

    benchmarks/run sentinel writes [--times 3] [--cut 6s] [--down-after 1s] [--callers 4]

Each system has three servers that sync every write. redis-py writes new keys all the time, here
through the Redis gateway. The primary or leader is cut off from the other servers, while clients
still reach it. Afterwards all acknowledged keys are read. Two pauses are reported: the longest time
without an acknowledged write, and the longest time without a write that survived the failover.

The clients of Redis ask the Sentinels for the primary ten times per second. The pool of redis-py
asks only after an error, and would lose all writes until the end of the cut.
"""

import argparse
import sys
import threading
import time
from contextlib import suppress
from functools import partial
from itertools import count, pairwise
from statistics import median
from typing import Final

import redis

from benchmarks.options import add_shared_options
from benchmarks.peers.sentinel import connect
from benchmarks.rounds import in_rounds
from orchestrator.cli.command import to_seconds

from .servers import Servers, Start, redis_with_sentinel, systems_to_compare

PAUSE_SECONDS: Final = 0.002
"""Between two writes of a client."""
CALM_SECONDS: Final = 1.0
"""Before the cut, and after it."""
ASK_SECONDS: Final = 0.1


def write(servers: Servers, number: int, stop: threading.Event, done: dict[str, float]) -> None:
    """Write new keys, and note when each was acknowledged."""
    clients: dict[int, redis.Redis] = {}
    asked, port = 0.0, 0
    for turn in count():
        if stop.wait(PAUSE_SECONDS):
            return
        with suppress(redis.RedisError):
            if time.monotonic() > asked + ASK_SECONDS:
                asked, port = time.monotonic(), servers.port()
            if port not in clients:
                clients[port] = connect(port)
            clients[port].set(f"{number}:{turn}", "value")
            done[f"{number}:{turn}"] = time.monotonic()


def measure(servers: Servers, callers: int, cut_seconds: float) -> tuple[float, ...]:
    """Return the acknowledged and the lost writes of one cut, and both pauses in ms."""
    done: dict[str, float] = {}
    stop = threading.Event()
    threads = [
        threading.Thread(target=write, args=(servers, number, stop, done))
        for number in range(callers)
    ]
    for thread in threads:
        thread.start()
    try:
        time.sleep(CALM_SECONDS)
        servers.cut.begin()
        time.sleep(cut_seconds)
        servers.cut.end()
        time.sleep(CALM_SECONDS)
    finally:
        stop.set()
        for thread in threads:
            thread.join()
    client = connect(servers.port())
    keys = list(done)
    pages = [keys[first : first + 500] for first in range(0, len(keys), 500)]
    values = [value for page in pages for value in client.mget(page)]
    kept = [done[key] for key, value in zip(keys, values, strict=True) if value]
    return len(done), len(done) - len(kept), pause_ms(list(done.values())), pause_ms(kept)


def pause_ms(times: list[float]) -> float:
    """Return the longest time between two writes."""
    return max(after - before for before, after in pairwise(sorted(times))) * 1_000


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("--cut", type=to_seconds, default=6.0, metavar="6s")
    add_shared_options(parser, times=3, down_after="1s", callers=4)


def main(given: argparse.Namespace) -> None:
    """Measure the systems in turn, and print the medians."""
    systems: dict[str, Start] = {
        **systems_to_compare(given.down_after),
        "the same, `min-replicas-to-write 1`": partial(redis_with_sentinel, given.down_after, 1),
    }

    def run_round(name: str) -> tuple[float, ...]:
        with systems[name]() as servers:
            result = measure(servers, given.callers, given.cut)
        print(f"{name}: {result[1]} lost", file=sys.stderr)
        return result

    rounds = in_rounds(run_round, [(name,) for name in systems], given.times)
    print("| median of a cut | acknowledged | lost | pause | pause of the kept writes |")
    print("| --- | ---: | ---: | ---: | ---: |")
    for (name,), results in rounds.items():
        writes, lost, pause, kept = map(median, zip(*results, strict=True))
        print(f"| {name} | {writes:,.0f} | {lost:,.0f} | {pause:,.0f} ms | {kept:,.0f} ms |")
