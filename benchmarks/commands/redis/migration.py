"""Measures `import` from a Redis server, beside a pipelined load through the gateway.

    benchmarks/run redis migration [--keys 100000] [--rounds 3] [--ttl] [--job-database]

A string has 100 bytes, and a hash has five fields of 20 bytes. The names are random.
`redis-cli --pipe` loads the same commands into Redis and into the gateway. The duration of the
import includes the start of the program and the comparison of both sides. Each measurement gets a
new cluster of three nodes that sync each write to disk.
"""

import argparse
import os
import random
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

from benchmarks.options import add_selection, add_shared_options
from benchmarks.peers.cluster import JOB_DATABASE, redis_port, running_cluster
from benchmarks.peers.redis import HOST, Redis
from benchmarks.rounds import in_rounds, spread_of
from orchestrator.hosting.config import FILE_NAME
from raftcache.gateway.redis.resp.replies import encode

KINDS: Final = ("strings", "hashes")
SETTINGS: Final = f"cache: {{max_bytes: 4GiB, never_evict: [{JOB_DATABASE}]}}\n"
VALUE_BYTES: Final = 100
FIELDS: Final = 5
DAY_SECONDS: Final = 86_400


class Usage(NamedTuple):
    """The duration and the peak memory of a program."""

    seconds: float
    memory_mib: float


def write_commands(kind: str, keys: int, *, has_ttl: bool) -> Iterator[list[bytes]]:
    """Yield the commands that create the keys."""
    generator = random.Random(0)  # noqa: S311 - no secret
    for _ in range(keys):
        name = b"key:%016x" % generator.getrandbits(64)
        ttl = b"%d" % generator.randrange(DAY_SECONDS, 2 * DAY_SECONDS) if has_ttl else None
        if kind == "strings":
            yield [b"SET", name, generator.randbytes(VALUE_BYTES), *([b"EX", ttl] if ttl else [])]
            continue
        command = [b"HSET", name]
        for field in range(FIELDS):
            command += [b"field%d" % field, generator.randbytes(VALUE_BYTES // FIELDS)]
        yield command
        if ttl:
            yield [b"EXPIRE", name, ttl]


def run(command: list[str], input_file: Path = Path(os.devnull)) -> Usage:
    """Run a program that must succeed. Its output is shown as progress."""
    began = time.monotonic()
    with (
        input_file.open("rb") as stdin,
        subprocess.Popen(command, stdin=stdin, stdout=sys.stderr) as process,
    ):
        _, status, resources = os.wait4(process.pid, 0)
    if status:
        raise SystemExit(f"benchmarks/run: this command has failed: {' '.join(command)}")
    return Usage(time.monotonic() - began, resources.ru_maxrss / 1024)


def load(commands: Path, port: int, database: int) -> Usage:
    """Send a file of commands as one pipeline."""
    options = ["-p", str(port), "-n", str(database), "--pipe", "--pipe-timeout", "0"]
    return run(["redis-cli", *options], commands)


def measure(
    writes: Iterable[list[bytes]], database: int, rounds: int
) -> tuple[list[Usage], list[Usage]]:
    """Return the results of the pipelined loads and of the imports."""
    with Redis("Redis", "memory") as redis:
        commands = redis.folder / "commands"
        with commands.open("wb") as file:
            file.writelines(encode(list(command), 2) for command in writes)
        load(commands, int(redis.target), database)

        def fill(method: str) -> Usage:
            with running_cluster(shape=SETTINGS) as cluster:
                if method == "pipeline":
                    return load(commands, redis_port(cluster), database)
                program = [sys.executable, "-P", "-m", "orchestrator.cli"]
                options = ["--file", str(cluster.folder / FILE_NAME)]
                return run([*program, "import", f"redis://{HOST}:{redis.target}", *options])

        loads, imports = in_rounds(fill, [("pipeline",), ("import",)], rounds).values()
        return loads, imports


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    add_shared_options(parser, keys=100_000, rounds=3)
    add_selection(parser, KINDS)
    parser.add_argument("--ttl", action="store_true", help="give each key a time to live")
    parser.add_argument("--job-database", action="store_true", help="write to a job database")


def main(given: argparse.Namespace) -> None:
    """Measure, and print the medians."""
    database = JOB_DATABASE if given.job_database else 0
    for kind in given.only or KINDS:
        writes = write_commands(kind, given.keys, has_ttl=given.ttl)
        loads, imports = measure(writes, database, given.rounds)
        load_seconds = [usage.seconds for usage in loads]
        import_seconds = [usage.seconds for usage in imports]
        print(
            f"{given.keys:,} {kind}: pipeline {median(load_seconds):.1f} s, "
            f"import {median(import_seconds):.1f} s, "
            f"ratio {spread_of(import_seconds, load_seconds)}, "
            f"memory of the import {max(usage.memory_mib for usage in imports):.0f} MiB"
        )
