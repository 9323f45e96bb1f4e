"""Cuts off the primary of Redis with Sentinel, and the leader of this cache, under the same writes.

    benchmarks/run sentinel [--times 3] [--cut 6s] [--down-after 1s] [--callers 4]

Each system has three servers that sync every write. redis-py writes new keys all the time, here
through the Redis gateway. The primary or leader is cut off from the other servers, while clients
still reach it. Afterwards all acknowledged keys are read. The pause is the longest time without an
acknowledged write, and without one that was kept.

The clients of Redis ask the Sentinels for the primary ten times per second. The pool of redis-py
asks only after an error, and would lose all writes until the end of the cut.
"""

import argparse
import shutil
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import partial
from itertools import count, pairwise
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))
sys.path.insert(0, str(Path(__file__).resolve().parent))

import redis
from peers.sentinel import RedisWithSentinel, connect

from orchestrator.cli.command import to_seconds
from orchestrator.hosting.temporary import TemporaryCluster

PAUSE_SECONDS: Final = 0.002
"""Between two writes of a client."""
CALM_SECONDS: Final = 1.0
"""Before the cut, and after it."""
ASK_SECONDS: Final = 0.1


class Servers(NamedTuple):
    """A system that is running."""

    port: Callable[[], int]
    """Returns the port to which clients write now."""
    cut: Callable[[], object]
    heal: Callable[[], object]
    """Ends the cut, and waits until all servers agree."""


@contextmanager
def raft_cache() -> Iterator[Servers]:
    """Run three nodes and a Redis gateway."""
    shape = "storage: {durability: fsync}\ngateway: {redis: auto}\n"
    with TemporaryCluster(shape=shape) as site:
        site.up()
        cluster = site.cluster
        port = int(cluster.state.redis.rpartition(":")[2])
        yield Servers(lambda: port, partial(cluster.isolate, "leader", wait=False), cluster.heal)


@contextmanager
def redis_with_sentinel(down_after: float, replicas: int) -> Iterator[Servers]:
    """Run three servers and three Sentinels; the primary needs ``replicas`` to accept writes."""
    with RedisWithSentinel(down_after, replicas) as system:
        yield Servers(system.primary_port, system.cut, system.heal)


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
        servers.cut()
        time.sleep(cut_seconds)
        servers.heal()
        time.sleep(CALM_SECONDS)
    finally:
        stop.set()
        for thread in threads:
            thread.join()
    client = connect(servers.port())
    keys = [*done]
    pages = [keys[first : first + 500] for first in range(0, len(keys), 500)]
    values = [value for page in pages for value in client.mget(page)]
    kept = [done[key] for key, value in zip(keys, values, strict=True) if value]
    return len(done), len(done) - len(kept), pause_ms([*done.values()]), pause_ms(kept)


def pause_ms(times: list[float]) -> float:
    """Return the longest time between two writes."""
    return max(after - before for before, after in pairwise(sorted(times))) * 1_000


def main() -> None:
    """Measure the systems in turn, and print the medians."""
    parser = argparse.ArgumentParser(
        prog="benchmarks/run sentinel",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--times", type=int, default=3)
    parser.add_argument("--cut", type=to_seconds, default=6.0, metavar="6s")
    parser.add_argument("--down-after", type=to_seconds, default=1.0, metavar="1s")
    parser.add_argument("--callers", type=int, default=4)
    given = parser.parse_args()
    if shutil.which("redis-server") is None:
        raise SystemExit("benchmarks/run sentinel needs Debian's package redis-server")
    systems: dict[str, Callable[[], AbstractContextManager[Servers]]] = {
        "Raft Cache": raft_cache,
        "Redis with Sentinel": partial(redis_with_sentinel, given.down_after, 0),
        "the same, `min-replicas-to-write 1`": partial(redis_with_sentinel, given.down_after, 1),
    }
    rounds: dict[str, list[tuple[float, ...]]] = {name: [] for name in systems}
    for turn in range(1, given.times + 1):
        for name, start in systems.items():
            with start() as servers:
                rounds[name].append(measure(servers, given.callers, given.cut))
            print(f"{turn}/{given.times}  {name}: {rounds[name][-1][1]} lost", file=sys.stderr)
    print("| median of a cut | acknowledged | lost | pause | pause of the kept writes |")
    print("| --- | ---: | ---: | ---: | ---: |")
    for name, results in rounds.items():
        writes, lost, pause, kept = map(median, zip(*results, strict=True))
        print(f"| {name} | {writes:,.0f} | {lost:,.0f} | {pause:,.0f} ms | {kept:,.0f} ms |")


if __name__ == "__main__":
    main()
