"""Hand out jobs to any number of workers. Here, they count words.

    bin/cluster up
    .venv/bin/python docs/examples/job_queue.py put "to be" "or not to"
    .venv/bin/python docs/examples/job_queue.py work

A worker ends when it has had no job for a second. If it is stopped or dies, another one gets its
job. The total changes in the same transaction that acknowledges a job, so no job is counted twice.
"""

import signal
import sys
from contextlib import suppress

from raftcache import Client
from raftcache.client import Fenced, Incr
from raftcache.client.recipes import Job

IDLE_SECONDS = 1.0


def count(job: Job[str]) -> None:
    """Count the words of a job. An exception releases it for another attempt."""
    with job:
        job.ack([Incr("words", len(job.value.split()))])


def work(cache: Client[str]) -> None:
    """Count the words of each job."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # like Ctrl-C
    texts = cache.queue("texts", retry_delay=0.1)
    while job := texts.get(timeout=IDLE_SECONDS):
        try:
            count(job)
        except Fenced:
            print(f"job {job.id} has gone to another worker")
    print(f"{cache.get('words', 0)} words in all")


def main(arguments: list[str]) -> int:
    """Add jobs, or work on them."""
    with Client.local(codec="str") as cache:
        match arguments:
            case ["put", *texts]:
                cache.queue("texts").put_many(texts)
            case ["work"]:
                with suppress(KeyboardInterrupt):
                    work(cache)
            case _:
                print("usage: job_queue.py put TEXT... | job_queue.py work", file=sys.stderr)
                return 64
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
