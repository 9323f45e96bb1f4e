"""Sends load to Redis or to the Redis gateway with redis-benchmark."""

import subprocess
from collections.abc import Sequence


def send_commands(
    port: int | str,
    command: Sequence[str],
    count: int,
    *,
    callers: int,
    keys: int,
    pipeline: int = 1,
) -> float:
    """Send a command this many times, and at least once per caller; return the rate.

    redis-benchmark replaces ``__rand_int__`` in the command with a number below ``keys``.
    """
    options = ["-p", port, "-c", callers, "-P", pipeline, "-r", keys, "-n", max(count, callers)]
    return float(redis_row(["redis-benchmark", *map(str, options), "--csv", *command])["rps"])


def redis_row(command: list[str]) -> dict[str, str]:
    """Run redis-benchmark with ``--csv``, and return its results by their names."""
    output = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    head, row = (line.replace('"', "").split(",") for line in output.strip().splitlines()[-2:])
    return dict(zip(head, row, strict=True))
