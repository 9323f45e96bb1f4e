"""What the programs in Python share."""

import os
import sys
from collections.abc import Callable
from pathlib import Path

URL = os.environ["REDIS_URL"]
TIMEOUT = int(os.environ["TIMEOUT"])


def append(file: str, line: str) -> None:
    with Path(file).open("a", encoding="utf-8") as lines:
        lines.write(f"{line}\n")


def record_run(name: str) -> str:
    append("ran", f"{name} {os.environ['WORKER']}")
    return name


def main(work: Callable[[], object], send: Callable[[str], object]) -> None:
    if sys.argv[1] == "work":
        work()
        return
    for line in sys.stdin:
        send(line.strip())
        append("accepted", line.strip())
