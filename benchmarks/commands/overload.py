"""Measures the throughput under more load than the cluster can serve, and the recovery afterwards.

    benchmarks/run overload [--clients 1,2,5,10,20,50,100,200,400] [--seconds 5]
                            [--overload-clients 200] [--overload-seconds 60]
                            [--steady-seconds 10] [--out FOLDER]

Each client writes batches of 100 values to the leader of three nodes (durability: fsync). With many
clients, a reply takes longer than the client's retry timeout, so the client sends its batch again.
The throughput is measured for each number of clients: with this project's clients, which adapt
their timeout to the response times, and with clients that retry every 50 ms.

Then many clients with the fixed timeout overload the cluster for a minute. To show the recovery,
four of this project's clients are measured before the overload, and again one second after its end.

The results are written to FOLDER, by default benchmarks/results: overload.md, overload.svg and
overload.json.
"""

import argparse
import sys
from typing import Final

from benchmarks.options import add_shared_options
from benchmarks.peers.report import RESULTS, Result, save
from benchmarks.peers.system import RaftCache
from benchmarks.peers.work import WARM_UP_SECONDS, Work

DRIVERS: Final = {"AsyncClient": "ours_async_each", "fixed timeout of 50 ms": "ours_fixed"}
BATCH: Final = 100
STEADY_CLIENTS: Final = 4


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("--clients", default="1,2,5,10,20,50,100,200,400")
    parser.add_argument("--overload-clients", type=int, default=200)
    parser.add_argument("--overload-seconds", type=float, default=60)
    parser.add_argument("--steady-seconds", type=float, default=10, help="before and after")
    add_shared_options(parser, seconds=5, out=RESULTS)


def main(given: argparse.Namespace) -> None:
    """Measure, and save the results."""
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
    save(groups, given.out, "overload")
