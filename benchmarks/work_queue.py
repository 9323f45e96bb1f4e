"""Compare the jobs per second of one work queue in the working tree and in another commit.

    benchmarks/run work_queue COMMIT [--workers 1,32] [--seconds 2] [--rounds 4]

A worker is a task that takes a job and acknowledges it. Up to eight share a process and its
``AsyncClient``, which is that of the version that is measured. The versions are measured in turn,
as by ``benchmarks/run against``; an operation is a job.
"""

import argparse
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent))

from against import check_out, compare
from peers.system import RaftCache
from peers.work import works_of


def main() -> None:
    """Measure both versions, and print the ratios."""
    parser = argparse.ArgumentParser(
        prog="benchmarks/run work_queue",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("commit")
    parser.add_argument("--workers", default="1,32", help="numbers of workers, with commas")
    parser.add_argument("--seconds", type=float, default=2.0, help="per run")
    parser.add_argument("--rounds", type=int, default=4, help="pairs of runs")
    given = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="raftcache-against-") as folder:
        name = check_out(given.commit, Path(folder))
        if not any(Path(folder).glob("raftcache/client/**/*queues.py")):
            raise SystemExit(f"benchmarks/run: commit {name} has no work queues")
        with (
            RaftCache("working tree", "fsync", "ours_queue") as now,
            RaftCache(name, "fsync", "ours_queue", Path(folder)) as before,
        ):
            works = works_of("queue", given.workers, given.seconds)
            compare(now, before, works, given.rounds)


if __name__ == "__main__":
    main()
