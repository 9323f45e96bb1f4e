"""Count the work of one operation in each process; compare it with that of another commit.

    benchmarks/run cost [COMMIT] [--calls 200] [--no-strace]

One caller makes gets, sets, and sets into a full cache, with Client and through the Redis gateway.
It also takes Redis locks with SET NX EX.

The clock of the processes is stopped, so timers add nothing. In two further rows it advances by 2
and by 20 ms after each set, which adds the work at ticks and heartbeats. The counts of bytecodes
and event loop iterations are reproducible even on a busy host. System calls and context switches
depend on the host's load. This needs Linux, and strace for the system calls. Both versions use the
Python and the packages of this checkout.
"""

import argparse
import shutil
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final, TypeAlias

from benchmarks.counting.cluster import Cost, CountedCluster
from benchmarks.options import positive_int
from benchmarks.peers.system import ROOT
from benchmarks.versions import checked_out

OPERATIONS: Final = {"get": "get", "set": "set", "set-new": "set, full cache"}
PROTOCOLS: Final = {"native": "", "redis": "Redis "}
INTERVALS_MS: Final = (2, 20)
"""The time between two sets: about that of a caller that never pauses, and a light load."""
COLUMNS: Final = ("bytecodes", "system calls", "context switches", "loop iterations")

Costs: TypeAlias = dict[tuple[str, str], Cost]
"""The measured costs, keyed by the title of the operation and the role of the process."""


def measure(name: str, checkout: Path, calls: int, *, strace: bool) -> Costs:
    """Count each operation that a version has."""
    costs: Costs = {}

    def count(protocol: str, operation: str, words: str) -> None:
        title = PROTOCOLS[protocol] + words
        print(f"{name}: {title}", file=sys.stderr)
        for role, cost in cluster.count(protocol, operation, calls, strace=strace).items():
            costs[title, role] = cost

    print(f"{name}: starting a cluster", file=sys.stderr)
    with CountedCluster(name, checkout) as cluster:
        for operation, words in OPERATIONS.items():
            if operation == "set-new":
                costs |= _sets_with_timers(cluster, calls)
                if "redis" in cluster.protocols:
                    count("redis", "lock", "SET NX EX")
                cluster.ask("fill")
            for protocol in cluster.protocols:
                count(protocol, operation, words)
    return costs


def _sets_with_timers(cluster: CountedCluster, calls: int) -> Costs:
    costs: Costs = {}
    for interval_ms in INTERVALS_MS:
        title = f"set every {interval_ms} ms"
        print(f"{cluster.name}: {title}", file=sys.stderr)
        for role, cost in cluster.count_with_timers("set", calls, interval_ms).items():
            costs[title, role] = cost
    return costs


def table(now: Costs, before: Costs | None = None) -> str:
    """Return a row for each operation and process.

    With ``before``, each row also shows the earlier cost and the ratio.
    """
    rows = [["operation", "process", *COLUMNS]]
    for key, cost in now.items():
        cells = [[_number(value, column)] for column, value in enumerate(cost)]
        if before is not None:
            for column, old in enumerate(before.get(key, [None] * len(COLUMNS))):
                cells[column] += [_number(old, column), _ratio(cost[column], old)]
        rows.append([*key, *(_cell(*cell) for cell in cells)])
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return "\n".join(_line(row, widths) for row in rows)


def _number(value: float | None, column: int) -> str:
    return "-" if value is None else f"{value:,.{1 if column else 0}f}"


def _ratio(new: float | None, old: float | None) -> str:
    """Return the ratio, unless the divisor is shown as zero or a count is missing."""
    return "-" if new is None or old is None or not round(old, 1) else f"{new / old:.2f}"


def _cell(new: str, old: str = "", ratio: str = "") -> str:
    return f"{new} / {old:>6} = {ratio:>4}" if old else new


def _line(row: Sequence[str], widths: Sequence[int]) -> str:
    sides = "<<" + ">" * len(COLUMNS)
    return "   ".join(f"{t:{side}{w}}" for t, side, w in zip(row, sides, widths, strict=True))


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("commit", nargs="?")
    parser.add_argument("--calls", type=positive_int, default=200, help="of each operation")
    parser.add_argument("--no-strace", action="store_true", help="leave out the system calls")


def main(given: argparse.Namespace) -> None:
    """Count, and print the table."""
    if sys.platform != "linux":
        sys.exit("benchmarks/run cost: this needs Linux")
    strace = not given.no_strace
    if strace and not shutil.which("strace"):
        sys.exit(
            "benchmarks/run cost: strace is not installed: run `tests/install.sh system`, "
            "or leave out the system calls with --no-strace"
        )
    before = None
    if given.commit is not None:
        with checked_out(given.commit) as (name, folder):
            before = measure(name, folder, given.calls, strace=strace)
    now = measure("working tree", ROOT, given.calls, strace=strace)
    if before is not None:
        print(f"working tree / {name} = ratio")
    print(table(now, before))
