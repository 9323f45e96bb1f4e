"""Measures calls with many keys or large values, beside another commit.

    benchmarks/run bulk COMMIT [--only TEXT] [--scale 1] [--seconds 0.5] [--rounds 5]

Each version runs a cluster of three nodes, and is called through its own clients, or with redis-py
through its gateway. Both clusters stay up and take turns. The table has the median time of a call,
and how many times as fast the working tree is, with the range of the rounds in brackets.

The size of a SET is that of its value. 50 callers write 2,000 values, and a pipeline has 400. Each
other size is a number of keys, members or jobs. ``--scale`` multiplies all sizes.
"""

import argparse
import json
import os
from functools import partial
from statistics import median
from subprocess import Popen

from benchmarks.options import UsageError, add_shared_options, positive_float
from benchmarks.peers.bulk_process import LOADS
from benchmarks.peers.system import Gateway, first_line
from benchmarks.rounds import in_rounds, spread_of
from benchmarks.versions import checked_out


def time_call(title: str, size: int, seconds: float, caller: "Popen[bytes]") -> float:
    """Let the process with the clients of a version measure a load."""
    assert caller.stdin is not None, "the input is a pipe"
    os.write(caller.stdin.fileno(), f"{json.dumps([title, size, seconds])}\n".encode())
    if not (line := first_line(caller)):
        raise SystemExit(f"benchmarks/run bulk: {title} has failed; see the messages above")
    return float(line)


def row_of(title: str, size: int, callers: list["Popen[bytes]"], given: argparse.Namespace) -> str:
    """Measure a load with the callers of the working tree and of the commit."""
    for caller in callers:  # The warm-up also writes the data.
        time_call(title, size, 0, caller)
    measure = partial(time_call, title, size, given.seconds)
    cases = [(caller,) for caller in callers]
    now, before = in_rounds(measure, cases, given.rounds, alternate=True).values()
    medians = f"{median(now) * 1_000:>10,.1f}{median(before) * 1_000:>10,.1f}"
    return f"{title:<22}{size:>10,}{medians}  {spread_of(before, now)}"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("commit", help="1.1.0 or later")
    parser.add_argument("--only", default="", help="the loads whose title contains this")
    parser.add_argument("--scale", type=positive_float, default=1.0, help="a factor for all sizes")
    add_shared_options(parser, seconds=0.5, rounds=5)


def main(given: argparse.Namespace) -> None:
    """Measure both versions, and print a row as soon as it is complete."""
    if not (titles := [title for title in LOADS if given.only in title]):
        raise UsageError(f"--only: no title contains this. The titles are: {'; '.join(LOADS)}")
    with (
        checked_out(given.commit) as (name, folder),
        Gateway("working tree", "fsync") as now,
        Gateway(name, "fsync", folder) as old,
    ):
        callers = [each.run("bulk_process.py", each.leader, each.target) for each in (now, old)]
        print(f"{'ms for a call':<22}{'size':>10}{'now':>10}{name:>10}  times as fast")
        for title in titles:
            for size in LOADS[title].sizes:
                print(row_of(title, max(1, round(size * given.scale)), callers, given), flush=True)
