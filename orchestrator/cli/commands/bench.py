"""`bench`: measures throughput and latency, and compares them with a server that only replies."""

import argparse
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import groupby
from pathlib import Path
from typing import Any

import msgspec

from raftcache.client.discovery import ENDPOINTS_VARIABLE as ENDPOINTS
from raftcache.common.process.environment import read_variable
from raftcache.common.system.resources import raise_file_limit

from ...display import counted
from ...errors import UsageError
from ...units import format_size, parse_size_bytes
from ...verification.bench.cache_workload import cache_bytes
from ...verification.bench.loads import CACHES, MIXES, Load
from ...verification.bench.measure import Row, Times, describe_python, measure_both
from ...verification.bench.profiling import Profile
from ...verification.bench.suite import (
    PROFILE_TIMES,
    SUITE,
    SUITE_TIMES,
    Site,
    is_running,
    site,
    small_cache_site,
)
from ..command import CommandCall, argument, command, number
from ..console import Console
from ..temporary_warning import warn_of_open_temporary_cluster

_OWN_FILES = 256
_FILES_PER_CONNECTION = 3
"""The TCP socket, and libzmq's signal, which is a pair of sockets on macOS."""
IN_FLIGHT_MAX = 100_000
PROCESSES_MAX = 256
_GENERATOR_BUSY = 0.9
_HEAD = (
    f"{'load':<23}{'ops/s':>9}{'p50':>7}{'p90':>7}{'p99':>7}{'max':>7}{'CPU':>6}{'floor':>8} of it"
)


_EXPLANATION = """
load: operation, connections x requests of each under way. CPU: microseconds of all
nodes per operation. floor: a plain ROUTER that only answers, under the same load."""
_CACHE_EXPLANATION = """\
cache: processes with the blocking Python client; nine gets for each set, few keys
get most calls, and all have a time to live. Gets that found their key: {hits}."""


def _value(text: str) -> int:
    size = int(text) if text.isascii() and text.isdigit() else parse_size_bytes(text)
    if not 1 <= size <= 16 * 1024 * 1024:
        raise ValueError(f"{text} is not allowed; use 1B to 16MiB")
    return size


@command(
    argument(
        "--clients", type=number(1, 5_000), metavar="N", help="number of connections (default: 64)"
    ),
    argument(
        "--in-flight",
        type=number(1, 10_000),
        metavar="N",
        help="requests in flight on each connection (default: 1)",
    ),
    argument(
        "--batch", type=number(1, 1_000), metavar="N", help="operations in a request (default: 1)"
    ),
    argument(
        "--mix",
        choices=MIXES,
        help="operations; 90/10: nine gets for each set; cache: the same from Python processes "
        "(default: 8), with expiring keys in a full cache; cache-nowait: its sets have wait=False",
    ),
    argument("--value", type=_value, metavar="SIZE", help="size of the values (default: 256B)"),
    argument("--seconds", type=number(1, 3_600), metavar="S", help="duration of each load"),
    argument(
        "--profile",
        type=Path,
        nargs="?",
        const=Path("raftcache-profile.svg"),
        metavar="FILE",
        help="profile the leader under one load, and write a flame graph to FILE (needs py-spy)",
    ),
)
def run_bench(call: CommandCall) -> None:
    """Measure throughput, latency and the nodes' CPU time, and compare them with a baseline.

    The baseline is a server that only replies, under the same load. Without options, several loads
    are measured, in less than a minute. The running cluster is used, and the keys that were written
    (`bench:...`) are deleted; if no cluster runs, a temporary cluster is started. The load `cache`
    evicts keys, so it always gets a temporary cluster.

    Examples:
        bin/cluster bench
        bin/cluster bench --mix cache --clients 4
        bin/cluster bench --clients 4 --in-flight 256 --mix 90/10 --value 1KiB
        bin/cluster bench --batch 100 --seconds 10 --json
        bin/cluster bench --profile   # where the leader's time goes
    """
    options = call.options
    console = call.console
    loads = _loads(options)
    times = SUITE_TIMES
    if options.profile is not None:
        loads = loads if len(loads) == 1 else [Load(clients=64)]
        times = PROFILE_TIMES
    if options.seconds:
        times = Times(warm_up=0.5, cluster=options.seconds, floor=options.seconds / 2)
    raise_file_limit(_OWN_FILES + _FILES_PER_CONNECTION * max(load.clients for load in loads))
    _warn_if_temporary(call, loads)
    progress = _Progress(console, len(loads))
    rows: list[Row] = []
    shares: Mapping[str, float] = {}
    for is_cache, group in groupby(loads, lambda load: load.mix in CACHES):
        same = list(group)
        with small_cache_site(same[0].value_bytes) if is_cache else _site(call) as where:
            if options.profile is not None:
                progress.profile = Profile(where.leader_pid, times.cluster - 1, options.profile)
            console.say("\n" * bool(rows) + _title(where, same[0]) + f"\n\n{_HEAD}")
            for load in same:
                progress.begin(load)
                row = measure_both(
                    where.endpoint, load, where.pids, times, progress.tick, key=where.key
                )
                progress.show("")
                console.say(_format_row(row))
                rows.append(row)
            if progress.profile is not None:
                shares = progress.profile.finish()
    console.say(_EXPLANATION)
    if hits := [f"{row.hit_ratio:.0%}" for row in rows if row.hit_ratio is not None]:
        console.say(_CACHE_EXPLANATION.format(hits=", ".join(hits)))
    if any(_is_limited(row) for row in rows):
        console.say("*: this program had no processor to spare; the cluster could do more.")
    console.say(f"Python build: {describe_python()}")
    if shares:
        _print_shares(console, shares, options.profile)
    profiled: dict[str, Any] = {"profile": shares, "picture": str(options.profile)}
    console.document(
        nodes=len(where.pids),
        durability=where.durability,
        python=describe_python(),
        seconds=times.cluster,
        loads=[_as_json(row) for row in rows if row.load.mix not in CACHES],
        cache_loads=[
            {**_as_json(row), "hit_ratio": row.hit_ratio} for row in rows if row.load.mix in CACHES
        ],
        **(profiled if shares else {}),
    )


@contextmanager
def _site(call: CommandCall) -> Iterator[Site]:
    with site(call.paths_if_any) as where:
        if where.own:
            others = f", not that of {ENDPOINTS}" if read_variable(ENDPOINTS) else ""
            call.console.note(
                f"no cluster is running here: a temporary cluster is measured{others}"
            )
        yield where


def _warn_if_temporary(call: CommandCall, loads: Sequence[Load]) -> None:
    if any(load.mix in CACHES for load in loads) or not is_running(call.paths_if_any):
        warn_of_open_temporary_cluster(call)


def _title(where: Site, load: Load) -> str:
    limit = format_size(cache_bytes(load.value_bytes))
    return (
        f"{counted(len(where.pids), 'node')}, durability {where.durability}, "
        + ("encrypted, " if where.key is not None else "")
        + (f"a full cache of {limit}, " if load.mix in CACHES else "")
        + f"values of {format_size(load.value_bytes)}; times in ms"
    )


def _loads(options: argparse.Namespace) -> list[Load]:
    """Return the requested load, or the default ones."""
    if not any((options.clients, options.in_flight, options.batch, options.mix)):
        if options.value is None:
            return list(SUITE)
        return [msgspec.structs.replace(load, value_bytes=options.value) for load in SUITE]
    is_cache = options.mix in CACHES
    clients = options.clients or (8 if is_cache else 64)
    in_flight = options.in_flight or 1
    if is_cache and (clients > PROCESSES_MAX or in_flight > 1 or (options.batch or 1) > 1):
        raise UsageError(
            f"--mix cache starts up to {PROCESSES_MAX} processes that make one call at a time",
            hint="for more clients, --in-flight or --batch, use --mix 90/10",
        )
    if clients * in_flight > IN_FLIGHT_MAX:
        raise UsageError(
            f"{clients} clients with {in_flight} requests each are {clients * in_flight:,} at a "
            f"time; at most {IN_FLIGHT_MAX:,}"
        )
    return [
        Load(
            clients=clients,
            in_flight=in_flight,
            batch=options.batch or 1,
            mix=options.mix or "set",
            value_bytes=options.value or 256,
        )
    ]


class _Progress:
    """Shows on a terminal what is being measured."""

    def __init__(self, console: Console, count: int) -> None:
        self._shows = sys.stderr.isatty() and not console.as_json
        self._count = count
        self._number = 0
        self._batch = 1
        self._title = ""
        self.profile: Profile | None = None

    def begin(self, load: Load) -> None:
        self._number += 1
        self._title = f"{self._number}/{self._count}  {load.name}"
        self._batch = load.batch
        self.show(self._title)

    def tick(self, answered: int, seconds: float) -> None:
        if self.profile is not None:
            self.profile.begin()  # only when the load has started
        if answered:
            self.show(f"{self._title}: {answered * self._batch / seconds:,.0f} ops/s")

    def show(self, line: str) -> None:
        """Replace the line of progress."""
        if self._shows:
            sys.stderr.write(f"\r\033[K{line}")
            sys.stderr.flush()


def _format_row(row: Row) -> str:
    speed = row.cluster
    times = "".join(
        f"{_short(latency_ms):>7}"
        for latency_ms in (speed.p50_ms, speed.p90_ms, speed.p99_ms, speed.max_ms)
    )
    return (
        f"{row.load.name:<23}{_many(speed.per_second):>9}{times}{_short(speed.cpu_us):>6}"
        f"{_many(row.floor.per_second):>8}{row.share:>5.0%}{'*' if _is_limited(row) else ''}"
    )


def _print_shares(console: Console, shares: Mapping[str, float], picture: Path) -> None:
    console.say("\nthe leader's loop, share of its time:")
    for kind, share in shares.items():
        console.say(f"  {kind:<8}{share:>6.1%}  {'#' * round(share * 50)}")
    console.say(f"its flame graph: {picture}")


def _short(number: float) -> str:
    return (
        f"{number:.2f}" if number < 10 else f"{number:.1f}" if number < 1_000 else f"{number:.0f}"
    )


def _many(count: float) -> str:
    return f"{count:,.0f}" if count < 1_000_000 else f"{count / 1e6:.2f}M"


def _is_limited(row: Row) -> bool:
    return row.cluster.generator_cpu > _GENERATOR_BUSY


def _as_json(row: Row) -> dict[str, object]:
    return {
        "name": row.load.name,
        **msgspec.structs.asdict(row.load),
        "cluster": msgspec.structs.asdict(row.cluster),
        "floor": msgspec.structs.asdict(row.floor),
        "share_of_floor": round(row.share, 3),
    }
