"""Compare the working tree with another commit: throughput, and the nodes' CPU time per operation.

    benchmarks/run against COMMIT [--mix set,get] [--callers 1,64,256]
                                  [--client req|async|blocking|queue] [--seconds 3] [--rounds 5]

Each version runs a cluster of three nodes. Both clusters stay up and are measured in turn, so that
other load on the host affects both. Each pair of runs gives one ratio. The output shows the median
ratio, with the range in brackets. With ``--client async`` each version is measured through its own
``AsyncClient``, and with ``--client blocking`` on the cache workload through its own ``Client``.
Both versions use the Python and the packages of this checkout's .venv.

With ``--client queue`` an operation is a job of one work queue, and a caller is a worker that takes
a job and acknowledges it. Up to eight workers share a process and its ``AsyncClient``.
"""

import argparse
from collections.abc import Collection, Sequence
from typing import Final

from benchmarks.options import UsageError, add_shared_options
from benchmarks.peers.system import RaftCache
from benchmarks.peers.work import CACHE_MIXES, MIXES, Sample, Work, works_of
from benchmarks.rounds import ratio
from benchmarks.versions import checked_out

CLIENTS: Final[dict[str, tuple[Collection[str], str]]] = {
    "req": (MIXES, "set,get"),
    "async": (MIXES, "set,get"),
    "blocking": (CACHE_MIXES, "cache,cache-get,cache-set"),
    "queue": (("queue",), "queue"),
}
"""The mixes that each client supports, and its default mixes."""


def compare(now: RaftCache, before: RaftCache, works: Sequence[Work], rounds: int) -> None:
    """Measure both in turn and print the ratios."""
    print(f"{'ratio to ' + before.name:<20}{'operations/s':<22}{'CPU per operation':<22}")
    for work in works:
        pairs: list[tuple[Sample, Sample]] = []
        for turn in range(rounds):
            order = (now, before) if turn % 2 else (before, now)
            samples = {version.name: version.measure(work) for version in order}
            pairs.append((samples[now.name], samples[before.name]))
        speed, rates = ratio(pairs, "per_second")
        cpu, costs = ratio(pairs, "server_us")
        print(
            f"{f'{work.mix}, {work.callers}':<20}{speed:<22}{cpu:<22}"
            f"{rates} operations/s, {costs} us",
            flush=True,
        )


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("commit")
    parser.add_argument("--mix", help=f"{', '.join([*MIXES, *CACHE_MIXES])}; with commas")
    parser.add_argument(
        "--callers", "--workers", default="1,64,256", help="numbers of clients, with commas"
    )
    parser.add_argument("--client", choices=CLIENTS, default="req")
    parser.add_argument("--batch", type=int, default=1, help="operations per request (req)")
    add_shared_options(parser, seconds=3.0, rounds=5)


def main(given: argparse.Namespace) -> None:
    """Measure both versions, and print the ratios."""
    supported, default = CLIENTS[given.client]
    mixes = given.mix or default
    if unknown := set(mixes.split(",")) - set(supported):
        raise UsageError(f"--client {given.client} has no mix {unknown.pop()}")
    works = works_of(mixes, given.callers, given.seconds, given.batch)
    with checked_out(given.commit) as (name, folder):
        if given.client == "queue" and not any(folder.glob("raftcache/client/**/*queues.py")):
            raise SystemExit(f"benchmarks/run: commit {name} has no work queues")
        driver = f"ours_{given.client}"
        now = RaftCache("working tree", "fsync", driver)
        before = RaftCache(name, "fsync", driver, folder)
        if given.client == "blocking":
            now, before = now.as_cache(), before.as_cache()
        with now, before:
            compare(now, before, works, given.rounds)
