"""Runs the nearest tests against a seeded sample of mutants (docs/internals/testing.md)."""

import argparse
import ast
import random
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

import pytest

from .mutants import mutants_of
from .sandbox import Sandbox
from .targets import TARGETS

TIMEOUT_FACTOR = 5


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.mutation.sample", description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--count", type=int, default=60, help="mutants for each topic")
    parser.add_argument("--topic", choices=TARGETS, action="append", help="default: all topics")
    options = parser.parse_args()
    if not shutil.which("bwrap"):
        sys.exit("Mutants may delete files, so they run only in a sandbox. Install bubblewrap.")
    with tempfile.TemporaryDirectory() as folder:
        sandbox = Sandbox(Path(folder))
        for topic in options.topic or TARGETS:
            sample = draw(sandbox.copy, topic, options.seed, options.count)
            counts = Counter()
            for source, tests in TARGETS[topic]:
                if mutants := [mutant for mutant in sample if mutant.source == source]:
                    counts.update(try_mutants(sandbox, source, tests, mutants))
            say(f"{topic}: " + ", ".join(f"{count} {name}" for name, count in counts.items()))


def draw(checkout, topic, seed, count):
    mutants = [
        mutant
        for source, _ in TARGETS[topic]
        for mutant in mutants_of(source, (checkout / source).read_text())
    ]
    return sorted(random.Random(seed).sample(mutants, min(count, len(mutants))))


def try_mutants(sandbox, source, tests, mutants):
    """Print and yield the outcome of each mutant of one file."""
    original = (sandbox.copy / source).read_text()
    sandbox.compile(tests)
    start = time.monotonic()
    baseline = sandbox.test(tests, source, original)
    if baseline.returncode:
        sys.exit(f"The tests fail without a mutant:\n{baseline.stdout}{baseline.stderr}")
    timeout = TIMEOUT_FACTOR * (time.monotonic() - start)
    for mutant in mutants:
        code = mutant.apply(original)
        try:
            ast.parse(code)
            outcome, failure = judge(sandbox.test(tests, source, code, timeout))
        except SyntaxError:  # Cosmic Ray puts `not` before `:=` without parentheses.
            outcome, failure = "invalid", ""
        except subprocess.TimeoutExpired:
            outcome, failure = "timed out", ""
        say(f"{outcome:9} {source}:{mutant.line}: {code.splitlines()[mutant.line - 1].strip()}")
        if failure:
            say(f"{'':9} {failure}")
        yield outcome


def judge(run):
    """Return the outcome of a run of pytest, and the line that names the failed test."""
    if run.returncode == pytest.ExitCode.OK:
        return "survived", ""
    for line in run.stdout.splitlines():
        if line.startswith(("FAILED tests/", "ERROR tests/")):
            return "killed", line
    return "crashed", run.stderr


def say(line):
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


if __name__ == "__main__":
    main()
