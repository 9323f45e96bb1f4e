"""Measures sets and gets with and without encryption, in turn.

    benchmarks/run encryption [--callers 1,8,64] [--seconds 4] [--rounds 3] [--out FOLDER]

Both clusters have three standalone nodes, and one cluster has credentials, which turn on
encryption. Each load is measured with one request for each operation, and with an AsyncClient that
sends concurrent calls in one request. The results are written to FOLDER, by default
benchmarks/results: encryption.md, encryption.svg and encryption.json.
"""

import argparse
import sys
from typing import Final

from benchmarks.options import add_shared_options
from benchmarks.peers.report import RESULTS, Result, save
from benchmarks.peers.standalone import StandaloneNodes
from benchmarks.peers.work import Work

DRIVERS: Final = {"single requests": "ours_async_each", "one AsyncClient": "ours_async"}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("--callers", default="1,8,64")
    add_shared_options(parser, seconds=4.0, rounds=3, out=RESULTS)


def main(given: argparse.Namespace) -> None:
    """Measure, and save the results."""
    plain = StandaloneNodes("without keys", has_keys=False)
    encrypted = StandaloneNodes("with keys", has_keys=True)
    groups: dict[str, dict[str, Result]] = {}
    with plain, encrypted:
        for turn in range(1, given.rounds + 1):
            for mix in ("set", "get"):
                for callers in map(int, given.callers.split(",")):
                    work = Work(mix, callers, given.seconds)
                    for label, driver in DRIVERS.items():
                        title = f"{mix}, {callers} callers, {label}"
                        for system in (plain, encrypted):
                            sample = system.measure(work, driver)
                            group = groups.setdefault(title, {})
                            result = Result(system.name, system.durability, work, [])
                            group.setdefault(system.name, result).samples.append(sample)
                            print(
                                f"{turn}/{given.rounds}  {title:<36} {system.name:<14}"
                                f"{sample.per_second:>9,.0f}/s {sample.server_us:7,.0f} us",
                                file=sys.stderr,
                            )
    save(groups, given.out, "encryption")
