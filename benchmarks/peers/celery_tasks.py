"""A Celery worker and a sender of tasks, which record what they do in files of the current folder.

    celery_tasks.py work|send BROKER_URL [RELAY_PORT PRIMARY_PORT]

With the two ports, the process reaches the first primary directly, and not through the relay that
the Sentinels name. Each line of ``accepted`` is the ID of a task, and ``ran`` has the time too.
"""

import sys
import time
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Any, Final

from celery import Celery
from redis.sentinel import Sentinel

TASK_SECONDS: Final = 0.03
PAUSE_SECONDS: Final = 0.02
"""The sender's pause between two tasks."""


def record(file: str, line: str) -> None:
    """Add a line to a file."""
    with Path(file).open("a", encoding="utf-8") as lines:
        lines.write(f"{line}\n")


def run_task(task_id: str) -> None:
    """Simulate a short task, and record that it has run."""
    time.sleep(TASK_SECONDS)
    record("ran", f"{task_id} {time.monotonic()}")


def bypass_relay(relay_port: int, primary_port: int) -> None:
    """Make this process connect directly to the Redis primary.

    The Sentinels announce the port of a relay, a TCP proxy with which the benchmark cuts off the
    primary. This process uses ``primary_port`` instead, so it still reaches the primary.
    """
    sentinel: Any = Sentinel
    discover = sentinel.discover_master

    def discover_directly(*arguments: Any) -> tuple[str, int]:
        host, port = discover(*arguments)
        return host, primary_port if port == relay_port else port

    sentinel.discover_master = discover_directly


def main() -> None:
    """Work or send until the process is killed."""
    role, url, *ports = sys.argv[1:]
    if ports:
        bypass_relay(*map(int, ports))
    options = {"master_name": "primary"} if url.startswith("sentinel:") else {}
    app = Celery(broker=url, broker_transport_options=options)
    task = app.task(run_task, name="task", acks_late=True)
    if role == "work":
        app.worker_main(["worker", "--concurrency=2", "--without-mingle"])
        return
    for task_id in map(str, count()):
        with suppress(Exception):
            task.apply_async([task_id], task_id=task_id)
            record("accepted", task_id)
        time.sleep(PAUSE_SECONDS)


if __name__ == "__main__":
    main()
