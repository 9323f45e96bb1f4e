"""Compare the working tree with other commits: throughput, CPU time, disk writes and memory.

    benchmarks/run against COMMIT... [--mix set,get] [--callers 1,64,256] [--seconds 3] [--rounds 5]
                                     [--client req|async|blocking|queue|redis] [--beside KEYSxBYTES]

Each version runs a cluster of three nodes. All clusters stay up and are measured in turn, so that
other load on the host affects all of them. All versions use the Python and the packages of this
checkout's .venv.

The output has the ratios of the working tree to each commit, and then the figures of each version.
For throughput and CPU time, each round gives one ratio; the median is shown, with the range in
brackets. A median would hide rare snapshots, so all other figures cover all rounds together. CPU
time, bytes written and peak memory are sums over the three nodes, without the gateway.

With ``--client async`` each version is measured through its own ``AsyncClient``, and with
``--client blocking`` on the cache workload through its own ``Client``. ``--client redis`` sends
ZINCRBY, HINCRBY, SADD, LPUSH and LTRIM to the Redis gateway.

With ``--client queue`` an operation is a job of one work queue, and a caller is a worker that takes
a job and acknowledges it. Up to eight workers share a process and its ``AsyncClient``.

``--beside`` first fills each cluster with keys that the load never touches. A snapshot of these
keys can outlast a turn. The next turn then waits for it, and its bytes and memory still count.
Each node needs the size of the data in memory, and up to four times as much on disk.
"""

import argparse
import sys
from collections.abc import Collection, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from statistics import mean
from typing import Final, NamedTuple

import msgspec

from benchmarks.options import UsageError, add_shared_options
from benchmarks.peers.resting_data import SETTINGS, VALUE_BYTES_MAX, RestingData, finish_snapshots
from benchmarks.peers.system import ROOT, Gateway, RaftCache
from benchmarks.peers.usage import peak_bytes, reset_peak
from benchmarks.peers.work import CACHE_MIXES, MIXES, Sample, Work, works_of
from benchmarks.rounds import in_rounds, ratio
from benchmarks.versions import checked_out

CLIENTS: Final[dict[str, tuple[Collection[str], str]]] = {
    "req": (MIXES, "set,get"),
    "async": (MIXES, "set,get"),
    "blocking": (CACHE_MIXES, "cache,cache-get,cache-set"),
    "queue": (("queue",), "queue"),
    "redis": (("collections",), "collections"),
}
"""The mixes that each client supports, and its default mixes."""
COLUMNS: Final = ("operations/s", "CPU per operation", "written per operation", "peak memory")


class Totals(NamedTuple):
    """The figures of one version over all rounds. CPU time and writes are per operation."""

    per_second: float
    cpu_us: float
    written_bytes: float
    peak_bytes: int


def totals_of(samples: Sequence[Sample]) -> Totals:
    """Combine the rounds of one version."""
    operations = sum(sample.operations for sample in samples)
    return Totals(
        mean(sample.per_second for sample in samples),
        sum(sample.server_us * sample.operations for sample in samples) / operations,
        sum(sample.written_bytes for sample in samples) / operations,
        max(sample.peak_bytes for sample in samples),
    )


def compare(versions: Sequence[RaftCache], work: Work, rounds: int, *, is_large: bool) -> None:
    """Measure the versions in turn, and print the table of one load."""

    def take_turn(version: RaftCache) -> Sample:
        for pid in version.pids:
            reset_peak(pid)
        sample = version.measure(work)
        late_bytes = finish_snapshots(version, work.warm_up) if is_large else 0
        return msgspec.structs.replace(
            sample,
            written_bytes=sample.written_bytes + late_bytes,
            peak_bytes=sum(map(peak_bytes, version.pids)),
        )

    results = in_rounds(take_turn, [(version,) for version in versions], rounds, alternate=True)
    print_table(work, {version.name: samples for (version,), samples in results.items()})


def print_table(work: Work, samples: Mapping[str, Sequence[Sample]]) -> None:
    """Print the ratios of the first version to the others, and then the figures of all."""
    totals = {name: totals_of(rounds) for name, rounds in samples.items()}
    ours, *others = samples
    _print_row(f"{work.mix}, {work.callers}", *COLUMNS)
    for name in others:
        pairs = list(zip(samples[ours], samples[name], strict=True))
        new, old = totals[ours], totals[name]
        _print_row(
            f"  ratio to {name}",
            ratio(pairs, "per_second"),
            ratio(pairs, "server_us"),
            f"{new.written_bytes / old.written_bytes:.2f}" if old.written_bytes else "-",
            f"{new.peak_bytes / old.peak_bytes:.2f}",
        )
    for name, total in totals.items():
        _print_row(
            f"  {name}",
            f"{total.per_second:,.0f}",
            f"{total.cpu_us:,.1f} us",
            f"{total.written_bytes:,.0f} B",
            f"{total.peak_bytes / 2**20:,.0f} MiB",
        )


def _print_row(*cells: str) -> None:
    print("".join(f"{cell:<22}" for cell in cells).rstrip(), flush=True)


def cluster_of(name: str, folder: Path, given: argparse.Namespace) -> RaftCache:
    """Configure the cluster of the version in a folder."""
    if given.client == "queue" and not any(folder.glob("raftcache/client/**/*queues.py")):
        raise SystemExit(f"benchmarks/run: commit {name} has no work queues")
    kind = Gateway if given.client == "redis" else RaftCache
    cluster = kind(name, "fsync", checkout=folder)
    cluster.driver = f"ours_{given.client}"
    if given.beside:
        cluster.settings = SETTINGS
    return cluster.as_cache() if given.client == "blocking" else cluster


def resting_data(text: str) -> RestingData:
    """Parse the value of ``--beside``."""
    keys, _, size = text.partition("x")
    if keys.isdecimal() and size.isdecimal() and int(keys) and 0 < int(size) <= VALUE_BYTES_MAX:
        return RestingData(int(keys), int(size))
    raise argparse.ArgumentTypeError(
        f"takes a number of keys and a size of 1 to {VALUE_BYTES_MAX} bytes, as in 1000000x100"
    )


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("commits", nargs="+", metavar="COMMIT")
    parser.add_argument("--mix", help=f"{', '.join([*MIXES, *CACHE_MIXES])}; with commas")
    parser.add_argument(
        "--callers", "--workers", default="1,64,256", help="numbers of clients, with commas"
    )
    parser.add_argument("--client", choices=CLIENTS, default="req")
    parser.add_argument("--batch", type=int, default=1, help="operations per request (req)")
    parser.add_argument(
        "--beside",
        type=resting_data,
        metavar="KEYSxBYTES",
        help="number of resting keys, and the size of their values (0.5.0 or later)",
    )
    add_shared_options(parser, seconds=3.0, rounds=5)


def main(given: argparse.Namespace) -> None:
    """Measure all versions, and print a table for each load."""
    supported, default = CLIENTS[given.client]
    mixes = given.mix or default
    if unknown := set(mixes.split(",")) - set(supported):
        raise UsageError(f"--client {given.client} has no mix {unknown.pop()}")
    if given.beside and given.client == "blocking":
        raise UsageError("--client blocking measures a small, full cache; leave out --beside")
    works = works_of(mixes, given.callers, given.seconds, given.batch)
    with ExitStack() as stack:
        folders = {"working tree": ROOT}
        folders.update(stack.enter_context(checked_out(commit)) for commit in given.commits)
        versions = [cluster_of(name, folder, given) for name, folder in folders.items()]
        for version in versions:
            stack.enter_context(version)
            if given.beside:
                print(f"filling {version.name}", file=sys.stderr)
                given.beside.fill(version)
        for work in works:
            compare(versions, work, given.rounds, is_large=bool(given.beside))
