"""Measures the throughput under more load than the cluster can serve, and the recovery afterwards.

    benchmarks/run overload [--clients 1,2,5,10,20,50,100,200,400] [--seconds 5]
                            [--overload-clients 200] [--overload-seconds 60]
                            [--steady-seconds 10] [--redis-callers 8,64,400,1000]
                            [--value-bytes 100,100000,1000000] [--redis-seconds 15]
                            [--only nodes|redis] [--out FOLDER]

Each client writes batches of 100 values to the leader of three nodes (durability: fsync). With many
clients, a reply takes longer than the client's retry timeout, so the client sends its batch again.
The throughput is measured for each number of clients: with this project's clients, which adapt
their timeout to the response times, and with clients that retry every 50 ms.

Then many clients with the fixed timeout overload the cluster for a minute. To show the recovery,
four of this project's clients are measured before the overload, and again one second after its end.

Finally, threads with redis-py write values of each size to the gateway: without a timeout, and with
the library's default timeout and retries. The warm-up is half as long as each measurement, so that
the timeouts have begun. The errors and the gateway's peak memory are printed.

The results are written to FOLDER, by default benchmarks/results: overload.md, overload.svg and
overload.json.
"""

import argparse
import sys
from itertools import product
from typing import Final

from benchmarks.options import add_shared_options
from benchmarks.peers.report import RESULTS, Result, save
from benchmarks.peers.system import Gateway, RaftCache
from benchmarks.peers.usage import peak_bytes, reset_peak
from benchmarks.peers.work import WARM_UP_SECONDS, Work

DRIVERS: Final = {"AsyncClient": "ours_async_each", "fixed timeout of 50 ms": "ours_fixed"}
REDIS_DRIVERS: Final = {"no timeout": "redis_patient", "default timeout": "redis_default"}
BATCH: Final = 100
STEADY_CLIENTS: Final = 4


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("--clients", default="1,2,5,10,20,50,100,200,400")
    parser.add_argument("--overload-clients", type=int, default=200)
    parser.add_argument("--overload-seconds", type=float, default=60)
    parser.add_argument("--steady-seconds", type=float, default=10, help="before and after")
    parser.add_argument("--redis-callers", default="8,64,400,1000")
    parser.add_argument("--value-bytes", default="100,100000,1000000")
    parser.add_argument("--redis-seconds", type=float, default=15)
    parser.add_argument("--only", choices=("nodes", "redis"))
    add_shared_options(parser, seconds=5, out=RESULTS)


def main(given: argparse.Namespace) -> None:
    """Measure, and save the results."""
    parts = {"nodes": _overload_nodes, "redis": _overload_gateway}
    groups: dict[str, dict[str, Result]] = {}
    for name in [given.only] if given.only else parts:
        groups |= parts[name](given)
    save(groups, given.out, "overload")


def _overload_nodes(given: argparse.Namespace) -> dict[str, dict[str, Result]]:
    groups: dict[str, dict[str, Result]] = {}
    with RaftCache("raft cache", "fsync") as cluster:

        def measure(title: str, name: str, client: str, clients: int, seconds: float) -> None:
            work = Work("set", clients, seconds, min(seconds, WARM_UP_SECONDS), BATCH)
            sample = cluster.measure(work, DRIVERS[client])
            groups.setdefault(title, {})[name] = Result(client, "fsync", work, [sample])
            print(f"{title}, {name}: {sample.per_second:,.0f} writes/s", file=sys.stderr)

        for clients in map(int, given.clients.split(",")):
            for client in DRIVERS:
                title = f"{client}, by number of clients"
                measure(title, str(clients), client, clients, given.seconds)
        adaptive, fixed = DRIVERS
        steady = f"{STEADY_CLIENTS} clients, before and after an overload"
        measure(steady, "before", adaptive, STEADY_CLIENTS, given.steady_seconds)
        overload = given.overload_clients, given.overload_seconds
        measure(steady, f"{overload[0]} clients, {fixed}", fixed, *overload)
        measure(steady, "after", adaptive, STEADY_CLIENTS, given.steady_seconds)
    return groups


def _overload_gateway(given: argparse.Namespace) -> dict[str, dict[str, Result]]:
    groups: dict[str, dict[str, Result]] = {}
    seconds = given.redis_seconds
    sizes, counts = (map(int, text.split(",")) for text in (given.value_bytes, given.redis_callers))
    cluster = Gateway("gateway", "fsync")
    cluster.settings = "limits: {clients: 10000}\n"  # As shipped. A temporary cluster has fewer.
    with cluster:
        gateway = cluster.gateway_processes()[0].pid
        for size, callers, client in product(sizes, counts, REDIS_DRIVERS):
            work = Work("set", callers, seconds, seconds / 2, value_bytes=size)
            reset_peak(gateway)
            sample = cluster.measure(work, REDIS_DRIVERS[client])
            title = f"redis-py with {client}, values of {size:,} bytes, by number of callers"
            groups.setdefault(title, {})[str(callers)] = Result(client, "fsync", work, [sample])
            print(
                f"{title}, {callers}: {sample.per_second:,.0f} writes/s, {sample.errors} errors,"
                f" gateway's peak {peak_bytes(gateway) >> 20} MiB",
                file=sys.stderr,
            )
    return groups
