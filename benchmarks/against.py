"""Compare the working tree with another commit: throughput, and the nodes' CPU time per operation.

    benchmarks/run against COMMIT [--mix set,get] [--callers 1,64,256]
                                  [--client req|async|blocking] [--seconds 3] [--rounds 5]

A cluster of three nodes of each version is up at the same time, and they are measured in turn, so
that other load on the host affects both. Each pair of runs gives one ratio; printed are the median
and, in brackets, the lowest and highest. With ``--client async`` each version is measured through
its own ``AsyncClient``, and with ``--client blocking`` on the cache workload through its own
``Client``. Both versions use the Python and the packages of this checkout's .venv.
"""

import argparse
import os
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from statistics import median

sys.path.insert(0, str(Path(__file__).resolve().parent))

from peers.system import ROOT, RaftCache
from peers.work import CACHE_MIXES, MIXES, Sample, Work, works_of


def check_out(commit: str, folder: Path) -> str:
    """Write the files of a commit to ``folder``; return its short name."""
    git = ["git", "-C", str(ROOT)]
    found = subprocess.run(
        [*git, "rev-parse", "--short", "--verify", "--end-of-options", f"{commit}^{{commit}}"],
        stdout=subprocess.PIPE,
        text=True,
        check=False,
    )
    if found.returncode:
        raise SystemExit(f"benchmarks/run: this repository has no commit {commit!r}")
    name = found.stdout.strip()
    # The index is one of its own: that of the repository stays as it is.
    environment = {**os.environ, "GIT_INDEX_FILE": str(folder / ".index")}
    checkout = [*git, f"--work-tree={folder}", "checkout", "--quiet", name, "--", ":/"]
    subprocess.run(checkout, env=environment, check=True)
    return name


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


def ratio(pairs: Sequence[tuple[Sample, Sample]], field: str) -> tuple[str, str]:
    """Return the median ratio of a field, with the lowest and highest; and both medians."""
    new, old = ([getattr(sample, field) for sample in side] for side in zip(*pairs, strict=True))
    return spread_of(new, old), f"{median(new):,.1f} and {median(old):,.1f}"


def spread_of(values: Sequence[float], references: Sequence[float]) -> str:
    """Return the median ratio of each value to its reference, with the lowest and highest."""
    ratios = [value / reference for value, reference in zip(values, references, strict=True)]
    return f"{median(ratios):.2f} [{min(ratios):.2f}-{max(ratios):.2f}]"


def main() -> None:
    """Measure both versions, and print the ratios."""
    parser = argparse.ArgumentParser(
        prog="benchmarks/run against",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("commit")
    parser.add_argument("--mix", help=f"{', '.join([*MIXES, *CACHE_MIXES])}; with commas")
    parser.add_argument("--callers", default="1,64,256", help="numbers of clients, with commas")
    parser.add_argument("--client", choices=["req", "async", "blocking"], default="req")
    parser.add_argument("--batch", type=int, default=1, help="operations per request (req)")
    parser.add_argument("--seconds", type=float, default=3.0, help="per run")
    parser.add_argument("--rounds", type=int, default=5, help="pairs of runs")
    given = parser.parse_args()
    is_cache = given.client == "blocking"
    mixes = given.mix or ("cache,cache-get,cache-set" if is_cache else "set,get")
    if unknown := set(mixes.split(",")) - set(CACHE_MIXES if is_cache else MIXES):
        parser.error(f"--client {given.client} has no mix {unknown.pop()}")
    works = works_of(mixes, given.callers, given.seconds, given.batch)
    with tempfile.TemporaryDirectory(prefix="raftcache-against-") as folder:
        name = check_out(given.commit, Path(folder))
        driver = f"ours_{given.client}"
        now = RaftCache("working tree", "fsync", driver)
        before = RaftCache(name, "fsync", driver, Path(folder))
        if is_cache:
            now, before = now.as_cache(), before.as_cache()
        with now, before:
            compare(now, before, works, given.rounds)


if __name__ == "__main__":
    main()
