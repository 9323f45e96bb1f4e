#!/usr/bin/env python3
"""The checks behind `bin/test`: formatting, lint, types, import layers and tests.

Without arguments everything runs. Unknown arguments are passed to pytest, and then only pytest
runs.
"""

import argparse
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
BIN = Path(sys.executable).parent

STATIC = {
    "format": ["ruff", "format", "--check", "--quiet", "."],
    "lint": ["ruff", "check", "--quiet", "."],
    "layers": ["lint-imports", "--no-cache"],
    "types": ["mypy"],
}
NOT_IN_QUICK = {"types"}
"""Without a cache, mypy alone takes longer than `--quick` may."""

PYTEST_FOUND_NOTHING = 5


def main() -> int:
    """Run the requested checks; return 0 if all passed."""
    if signal.getsignal(signal.SIGINT) is signal.SIG_DFL:  # bin/start.py
        signal.signal(signal.SIGINT, signal.default_int_handler)
    options, for_pytest = parse(sys.argv[1:])
    os.chdir(ROOT)
    if options.bugs:
        return call([sys.executable, "-I", "-m", "tests.mutation", *for_pytest]).wait()
    started = time.monotonic()
    if options.fix:
        fix()
    failed = [] if for_pytest else run_static(quick=options.quick)
    failed += run_pytest(options, for_pytest)
    seconds = time.monotonic() - started
    what = "the tests you named" if for_pytest else "quick" if options.quick else "everything"
    if failed:
        say(f"\nFAILED: {', '.join(failed)}  ({what}, {seconds:.0f} s)")
        return 1
    say(f"\nPASSED: {what}  ({seconds:.0f} s)")
    return 0


def parse(arguments: list[str]) -> tuple[argparse.Namespace, list[str]]:
    """Separate our options from those of pytest."""
    parser = argparse.ArgumentParser(
        prog="bin/test",
        description="Check formatting, lint, types and import layers, and run all tests.",
        epilog="Anything else is passed on to pytest, which then runs alone:\n"
        "  bin/test tests/raftcache/raft -k election",
        formatter_class=argparse.RawDescriptionHelpFormatter,
        allow_abbrev=False,
    )
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument(
        "--quick",
        action="store_true",
        help="no types, no tests that start processes, fewer seeds; 30 s",
    )
    mode.add_argument("--full", action="store_true", help="50 times as many seeds and examples")
    mode.add_argument(
        "--bugs",
        action="store_true",
        help="seed bugs, and see what finds them; an hour or two. `bin/test --bugs -- --help`",
    )
    parser.add_argument(
        "--fix", action="store_true", help="first format the code and fix lint errors"
    )
    options, for_pytest = parser.parse_known_args(arguments)
    return options, [argument for argument in for_pytest if argument != "--"]


def fix() -> None:
    """Let ruff fix what it can. The lint step reports the rest."""
    for arguments in (
        ["check", "--fix", "--quiet", "--exit-zero", "."],
        ["format", "--quiet", "."],
    ):
        call([str(BIN / "ruff"), *arguments]).wait()
    say("  mended what ruff can mend")


def run_static(*, quick: bool) -> list[str]:
    """Run the checks other than tests at the same time; return the names of those that failed."""
    steps = {name: step for name, step in STATIC.items() if not (quick and name in NOT_IN_QUICK)}
    started = time.monotonic()
    running = {
        name: call([str(BIN / step[0]), *step[1:]], stdout=subprocess.PIPE)
        for name, step in steps.items()
    }
    failed = []
    for name, process in running.items():
        output, _ = process.communicate()
        verdict = "ok" if process.returncode == 0 else "FAILED"
        say(f"  {name:8} {verdict:6}  {time.monotonic() - started:5.1f} s")
        if process.returncode != 0:
            failed.append(name)
            say("".join(f"    {line}\n" for line in output.splitlines()).rstrip("\n"))
            if name in {"format", "lint"}:
                say("    bin/test --fix mends much of this")
    return failed


def run_pytest(options: argparse.Namespace, for_pytest: list[str]) -> list[str]:
    """Run the tests, and show their progress.

    Both kinds run in parallel. Those that start processes mostly wait, so there are more of them at
    a time, and tests that share a cluster run in one process (tests/conftest.py).
    """
    parallel = ["-q", "-n", "logical", "--dist", "worksteal", "-m"]
    waiting = ["-q", "-n", str(2 * (os.cpu_count() or 1)), "--dist", "loadgroup", "-m"]
    runs = {
        "tests without processes": [*parallel, "not processes"],
        "tests with processes": [*waiting, "processes"],
    }
    if for_pytest:
        runs = {"tests": for_pytest}
    elif options.quick:
        runs = {"tests": [*parallel, "smoke or not (processes or slow)"]}
    effort = "quick" if options.quick else "full" if options.full else "usual"
    environment = {"RAFTCACHE_TEST_EFFORT": effort, **os.environ}  # tests/support/effort.py
    if options.quick:
        environment["RAFTCACHE_TEST_CASES"] = "few"  # tests/conftest.py
    # Otherwise each worker would compile all tests again in each run.
    environment.pop("PYTHONDONTWRITEBYTECODE", None)
    failed = []
    for name, arguments in runs.items():
        command = [sys.executable, "-I", "-m", "pytest", *arguments]
        code = call(command, environment=environment).wait()
        if code != 0:
            failed.append(f"{name} (none was found)" if code == PYTEST_FOUND_NOTHING else name)
    return failed


def call(
    arguments: list[str], *, stdout: int | None = None, environment: dict[str, str] | None = None
) -> "subprocess.Popen[str]":
    """Start one step."""
    stderr = subprocess.STDOUT if stdout is not None else None
    return subprocess.Popen(  # noqa: S603 - our own arguments, no shell
        arguments,
        stdin=subprocess.DEVNULL,
        stdout=stdout,
        stderr=stderr,
        env=environment,
        text=True,
        errors="replace",
    )


def say(text: str) -> None:
    """Print a message in order with the output of the steps."""
    sys.stdout.write(text + "\n")
    sys.stdout.flush()


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        say("\ninterrupted")
        sys.exit(130)
