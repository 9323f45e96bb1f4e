"""Use the cluster as Celery's broker and result backend. Here, the tasks count words.

    bin/cluster up
    .venv/bin/python docs/examples/celery_tasks.py work &
    .venv/bin/python docs/examples/celery_tasks.py send "to be" "or not to"

Try `bin/cluster kill leader` in between. `kill %1` stops the worker. If `up` has printed another
URL for jobs, put that into the variable JOBS_URL.
"""

import os
import sys

from celery import Celery

URL = os.environ.get("JOBS_URL", "redis://127.0.0.1:7479/15")

app = Celery("words", broker=URL, backend=URL)
app.conf.task_acks_late = True  # the task of a worker that dies runs again
app.conf.broker_channel_error_retry = True  # a worker outlasts a long outage
app.conf.worker_prefetch_multiplier = 1  # a restart of the gateway repeats no short task


def count_words(text: str) -> int:
    """Return the number of words."""
    return len(text.split())


counting = app.task(count_words)


def main(arguments: list[str]) -> int:
    """Send tasks and wait for their results, or work on them."""
    match arguments:
        case ["send", *texts]:
            results = [counting.delay(text) for text in texts]
            print(f"{sum(result.get() for result in results)} words in all")
        case ["work"]:
            app.worker_main(["--quiet", "worker", "--pool=solo"])
        case _:
            print("usage: celery_tasks.py send TEXT... | celery_tasks.py work", file=sys.stderr)
            return 64
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
