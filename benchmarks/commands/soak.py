"""Runs a cluster of three nodes at full load for a long time.

    benchmarks/run soak [--minutes 60] [--callers 64]
    benchmarks/run soak --workload cache [--minutes 60] [--callers 8] [--cache 512MiB]
                        [--settings YAML] [--volumes auto|tmpfs|none] [--out FOLDER]

steady: clients write small values as fast as they are answered. Without faults, the leader and the
term must not change. Exit code 1: they did.

cache: clients write values of 100 B to 1 MiB with times to live into a full cache; others hold a
lock, watch, or use collections and blocking pops through two Redis gateways. Nodes are killed and
paused, and backups are taken. Exit code 1: a node used more memory or disk space than its formula
allows, or another check failed. The results are written to FOLDER, by default benchmarks/results:
soak.md, soak.svg and soak.json. docs/internals/benchmarks.md describes the method.
"""

import argparse
import sys
from pathlib import Path

from benchmarks.cache_soak import result, run, volumes
from benchmarks.options import UsageError
from benchmarks.peers.cluster import running_cluster
from benchmarks.peers.report import RESULTS
from orchestrator.errors import BadConfiguration
from orchestrator.verification.bench.load_generator import Clock, drive
from orchestrator.verification.bench.loads import Load, requests_of

ROUND_SECONDS = 20.0
"""The duration of a round. Only one round's latencies are kept, because the latencies of an hour
would need too much memory."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--workload", choices=["steady", "cache"], default="steady")
    parser.add_argument("--callers", type=int, help="default: 64; for cache: 8")
    cache = parser.add_argument_group("options of the cache workload")
    cache.add_argument("--cache", default="512MiB", help="cache.max_bytes")
    cache.add_argument(
        "--settings",
        action="append",
        default=[],
        metavar="YAML",
        help="a line for cluster.yaml, such as 'storage: {segment: 1MiB}'; may be repeated",
    )
    cache.add_argument(
        "--volumes",
        choices=["auto", "tmpfs", "none"],
        default="auto",
        help="tmpfs: mount one for each node; none: use the temporary folder, and only measure; "
        "auto: tmpfs in a private mount namespace if that is allowed, else none",
    )
    cache.add_argument("--out", type=Path, default=RESULTS, metavar="FOLDER")


def main(given: argparse.Namespace) -> int:
    """Run the workload that the arguments name."""
    if given.callers is None:
        given.callers = 64 if given.workload == "steady" else 8
    if given.callers < 1 or (given.workload == "cache" and not given.minutes > 0):
        raise UsageError("--callers and --minutes must be above 0")
    try:
        return steady(given) if given.workload == "steady" else full_cache(given)
    except BadConfiguration as error:
        raise UsageError(str(error)) from error


def full_cache(given: argparse.Namespace) -> int:
    """Run the cache workload, and save its results."""
    if given.volumes == "auto":
        volumes.restart_with_own_mounts(["--volumes", "tmpfs"])
        print("no volumes can be mounted here, so disk space is only measured", file=sys.stderr)
    measured = run.run(
        run.settings_of(given.cache, "\n".join(given.settings)),
        seconds=given.minutes * 60,
        writers=given.callers,
        mount=given.volumes == "tmpfs",
    )
    result.save(measured, given.out)
    return 1 if measured.violations else 0


def steady(given: argparse.Namespace) -> int:
    """Print a line for each round, and the total."""
    load = Load(given.callers)
    requests = requests_of(load)
    answered = 0
    with running_cluster() as temporary:
        first = temporary.cluster.wait("ready")
        endpoint = temporary.endpoints[str(first.leader)]
        for _ in range(max(1, round(given.minutes * 60 / ROUND_SECONDS))):
            clock = Clock(0.0, ROUND_SECONDS)
            drive(endpoint, load, requests, clock)
            answered += clock.answered
            view = temporary.cluster.wait("ready")
            print(
                f"{answered:,} sets, {clock.answered / ROUND_SECONDS:,.0f}/s, slowest "
                f"{max(clock.latencies) * 1e3:.0f} ms, term {view.term}, leader {view.leader}",
                flush=True,
            )
    return 0 if (view.leader, view.term) == (first.leader, first.term) else 1
