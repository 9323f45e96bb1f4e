"""Helpers for the Python senders and workers."""

import os
import secrets
import sys
import time
from collections.abc import Callable
from pathlib import Path

URL = os.environ["REDIS_URL"]
TIMEOUT = int(os.environ["TIMEOUT"])
DELAY = int(os.environ.get("DELAY", "0"))
PADDING = secrets.token_hex(int(os.environ.get("JOB_BYTES", "0")) // 2)
"""The argument of each job. It is random, because RQ compresses its jobs."""


def append(file: str, line: str) -> None:
    with Path(file).open("a", encoding="utf-8") as lines:
        lines.write(f"{line}\n")


def record_run(name: str, _padding: str = "") -> str:
    if "FAILS_ONCE" in os.environ and not Path(f"{name}.failed").exists():
        Path(f"{name}.failed").touch()
        raise RuntimeError("the first attempt fails")
    append("ran", f"{name} {os.environ['WORKER']}")
    time.sleep(float(os.environ.get("JOB_SECONDS", "0")))
    while Path("paused").exists():
        time.sleep(0.01)
    return name


def main(work: Callable[[], object], send: Callable[[str, str], object]) -> None:
    if sys.argv[1] == "work":
        work()
        return
    for line in sys.stdin:
        try:
            send(line.strip(), PADDING)
        except Exception as error:  # Each library raises a different exception class.
            if "maxmemory" not in str(error):
                raise
            append("refused", line.strip())
        else:
            append("accepted", line.strip())
