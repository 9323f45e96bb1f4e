"""Measures the same load on this cache, on comparable systems, and on bare sockets, in turn.

    benchmarks/run [--seconds 4] [--rounds 2] [--callers 1,8,64,256] [--mix cache,set,get]
                   [--durability fsync,memory] [--only TEXT] [--out FOLDER]

The mix ``cache`` is what a web application does: 1 or 8 processes make one blocking call at a time,
90 % are reads, few keys get most calls, every key has a time to live, and the cache is full.
``cache-get``, ``cache-set`` and ``cache-get-10/s`` each measure one kind of call from a single
process. In ``set``, ``get`` and ``90/10``, many callers use keys that do not expire, and the cache
is not full.

Systems that are not installed are skipped, and the output shows the command that installs them. The
systems take turns (A B A B …), so that other load on the host affects all of them. Compare ratios
within one run. The results are written to FOLDER, by default benchmarks/results: peers.md,
peers.svg and peers.json.
"""

import argparse
import sys

from benchmarks.options import add_shared_options
from benchmarks.peers.etcd import Etcd
from benchmarks.peers.floors import Echo, Replicate
from benchmarks.peers.redis import Redis
from benchmarks.peers.report import RESULTS, Result, save
from benchmarks.peers.syncobj import SyncObj
from benchmarks.peers.system import RaftCache, System
from benchmarks.peers.work import CACHE_MIXES, MIXES, Work, works_of

SYSTEMS: tuple[System, ...] = (
    RaftCache("raft cache, Client", "fsync").as_cache(),
    RaftCache("raft cache, wait=False", "fsync").as_cache("ours_no_wait"),
    Etcd("etcd, blocking calls", "fsync").as_cache(),
    Redis("redis, redis-py", "fsync").as_cache(),
    RaftCache("raft cache, Client", "memory").as_cache(),
    RaftCache("raft cache, wait=False", "memory").as_cache("ours_no_wait"),
    Redis("redis, redis-py", "memory").as_cache(),
    RaftCache("raft cache", "fsync"),
    RaftCache("raft cache, AsyncClient", "fsync", "ours_async"),
    Etcd("etcd", "fsync"),
    Redis("redis, one process", "fsync"),
    Replicate("floor: replicate, fsync", "fsync"),
    RaftCache("raft cache", "memory"),
    RaftCache("raft cache, AsyncClient", "memory", "ours_async"),
    Etcd("etcd, no fsync", "memory"),
    SyncObj("PySyncObj", "memory"),
    Redis("redis, one process", "memory"),
    Replicate("floor: replicate", "memory"),
    Echo("floor: echo", "memory"),
)


def measure(systems: list[System], works: list[Work], rounds: int) -> dict[str, dict[str, Result]]:
    """Measure every load on every system, in turn."""
    groups: dict[str, dict[str, Result]] = {}
    for work in works:
        for system in systems:
            if work.mix in system.mixes:
                result = Result(system.name, system.durability, work, [])
                groups.setdefault(_title(system, work), {})[system.name] = result
    for turn in range(1, rounds + 1):
        for system in systems:
            with system:
                for work in works:
                    if work.mix not in system.mixes:
                        continue
                    title = _title(system, work)
                    sample = system.measure(work)
                    groups[title][system.name].samples.append(sample)
                    print(
                        f"{turn}/{rounds}  {system.name:<28} {title:<36}"
                        f"{sample.per_second:>10,.0f}/s  p50 {sample.p50_ms:7.2f} ms"
                        f"{sample.server_us:8,.0f} us",
                        file=sys.stderr,
                        flush=True,
                    )
    return groups


def _title(system: System, work: Work) -> str:
    callers = "1 caller" if work.callers == 1 else f"{work.callers} callers"
    return f"{work.mix}, {system.durability}, {callers}"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("--callers", default="1,8,64,256")
    parser.add_argument("--mix", default=",".join([*CACHE_MIXES, *MIXES]))
    parser.add_argument("--durability", default="fsync,memory")
    parser.add_argument("--only", default="", help="systems whose name contains this")
    add_shared_options(parser, seconds=4.0, rounds=2, out=RESULTS)


def main(given: argparse.Namespace) -> None:
    """Measure, and save the results."""
    works = works_of(given.mix, given.callers, given.seconds)
    systems = []
    for system in SYSTEMS:
        if not any(work.mix in system.mixes for work in works):
            continue
        if given.only.lower() in system.name.lower() and system.durability in given.durability:
            if missing := system.missing():
                print(f"left out: {system.name} needs {missing}", file=sys.stderr)
            else:
                systems.append(system)
    save(measure(systems, works, given.rounds), given.out, "peers")
