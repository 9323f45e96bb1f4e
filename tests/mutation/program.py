"""``bin/test --bugs``: plants each bug, and reports what notices it."""

import argparse
import multiprocessing
import os
import sys
from collections.abc import Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor, as_completed
from functools import partial
from pathlib import Path

from .bug import Bug
from .catalogue import BUGS
from .hunt import hunt_by_seeds, hunt_by_tests
from .report import Found, page, row, row_of_tests, verdict
from .results_file import Ledger
from .results_page import PAGE
from .run_one import run_one

SEEDS: int = 200
"""Twice as many as any bug has needed that the simulator finds at all."""

EXIT_USAGE = 64
EXIT_INTERRUPTED = 130


def main(arguments: Sequence[str] | None = None) -> int:
    """Run it; return 0 when every bug was noticed, 1 otherwise."""
    options = _parser().parse_args(arguments)
    bugs = [bug for bug in BUGS if options.only in bug.name]
    if not bugs:
        _say(f"no bug's name contains {options.only!r}")
        return EXIT_USAGE
    if options.write and options.only:
        _say("--write needs all bugs: leave --only out")
        return EXIT_USAGE
    ledger = Ledger(options.keep, older=options.older)
    _say(
        f"{len(bugs)} planted bugs: up to {options.seeds:,} seeds for each, tests: {options.tests}"
    )
    # With one task for each process, a bug can't damage the search for the next one.
    context = multiprocessing.get_context("forkserver")
    context.set_forkserver_preload([__name__])
    with ProcessPoolExecutor(options.jobs, context, max_tasks_per_child=1) as pool:
        try:
            for count, found in enumerate(by_seeds(pool, ledger, bugs, options.seeds), 1):
                _say(f"{count:4} {row(found)}")
            if options.tests == "missed":
                asked = [bug for bug in bugs if not ledger.of(bug).broken]
            else:
                asked = bugs if options.tests == "all" else []
            for count, found in enumerate(by_tests(pool, ledger, asked), 1):
                _say(f"{count:4} {row_of_tests(found)}")
        except KeyboardInterrupt:
            pool.shutdown(wait=False, cancel_futures=True)
            _say("interrupted" + (f": {options.keep} has the results" if options.keep else ""))
            return EXIT_INTERRUPTED
    everything = [ledger.found(bug) for bug in bugs]
    _say("")
    for line in verdict(everything):
        _say(line)
    if options.write:
        PAGE.write_text(page(everything))
        _say(f"written to {PAGE.name}")
    return 1 if any(found.is_missed for found in everything) else 0


def by_seeds(
    pool: ProcessPoolExecutor, ledger: Ledger, bugs: Sequence[Bug], last: int
) -> Iterator[Found]:
    """Run the simulator with each bug, up to a seed; yield the results as they come."""
    tasks = {}
    for bug in bugs:
        known = ledger.of(bug)
        if known.broken or known.tried >= last or not bug.is_simulated:
            yield ledger.found(bug)
        else:
            run, seeds = partial(run_one, world=bug.world), range(known.tried + 1, last + 1)
            tasks[pool.submit(hunt_by_seeds, bug.name, run, seeds)] = bug
    for task in as_completed(tasks):
        ledger.add_seeds(tasks[task], last, task.result())
        yield ledger.found(tasks[task])


def by_tests(pool: ProcessPoolExecutor, ledger: Ledger, bugs: Sequence[Bug]) -> Iterator[Found]:
    """Run the tests with each bug; yield the results as they come."""
    tasks = {
        pool.submit(hunt_by_tests, bug, ledger.of(bug).test): bug
        for bug in bugs
        if not ledger.has_tests(bug)
    }
    for task in as_completed(tasks):
        ledger.add_tests(tasks[task], task.result())
        yield ledger.found(tasks[task])


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="bin/test --bugs",
        description="Plant each bug of tests/mutation, and report what notices it, and how soon.",
    )
    parser.add_argument(
        "--seeds",
        type=int,
        default=SEEDS,
        metavar="N",
        help="run at most N seeds with each bug (%(default)s)",
    )
    parser.add_argument("--only", default="", metavar="TEXT", help="bugs with TEXT in their name")
    parser.add_argument(
        "--tests",
        choices=("all", "missed", "none"),
        default="all",
        help="run the tests as well: with all bugs, or with those that the simulator missed",
    )
    parser.add_argument(
        "--jobs", type=int, default=os.cpu_count() or 1, metavar="N", help="processes at a time"
    )
    parser.add_argument(
        "--keep", type=Path, metavar="FILE", help="save results in FILE, and continue from it"
    )
    parser.add_argument(
        "--older", action="store_true", help="use results in FILE that other code had, too"
    )
    parser.add_argument("--write", action="store_true", help="write tests/mutation/RESULTS.md")
    return parser


def _say(line: str) -> None:
    sys.stdout.write(line + "\n")
    sys.stdout.flush()
