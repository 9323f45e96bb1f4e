#!/usr/bin/env python3
"""The checks behind `bin/test`: formatting, lint, types, import layers and tests.

Unknown arguments are passed to pytest, and then only pytest runs.
"""

import argparse
import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import IO, NamedTuple, TypeAlias

from tests.support.changes import GitError, describe, find_changes, selected_tests

ROOT = Path(__file__).resolve().parent.parent
BIN = Path(sys.executable).parent

STATIC = {
    "format": ["ruff", "format", "--check", "--quiet", "."],
    "lint": ["ruff", "check", "--quiet", "."],
    "layers": ["lint-imports", "--no-cache"],
    "types": ["mypy"],
}
PYTEST = (sys.executable, "-I", "-m", "pytest")
WITH_CLEANUP = (sys.executable, "-I", "-m", "tests.support.leftovers")
PYTEST_FOUND_NOTHING = 5
PROCESSORS = os.cpu_count() or 1
FEW_WORKERS = min(PROCESSORS, 4)
"""Each worker collects all tests, which is a large part of a short run."""
MANY_WORKERS = PROCESSORS + 1
"""Tests with real nodes often wait. But their clusters and loads work for as long as they last, so
further workers on a busy host only add work."""

Checks: TypeAlias = "dict[str, tuple[subprocess.Popen[bytes], IO[bytes]]]"
"""The running checks by name, each with the file for its output."""


class Mode(NamedTuple):
    """What one way to call `bin/test` runs."""

    title: str
    selection: str
    """Which tests run (tests/support/selection.py)."""
    effort: str
    """How many seeds and examples they try (tests/support/effort.py)."""
    static: tuple[str, ...]
    """Which checks of `STATIC` run."""
    workers: int
    """How many processes run the tests."""


MODES = {
    "default": Mode("the checks before a commit", "default", "quick", tuple(STATIC), FEW_WORKERS),
    "remaining": Mode("the remaining tests", "remaining", "usual", (), MANY_WORKERS),
    "all": Mode("all checks", "all", "usual", tuple(STATIC), MANY_WORKERS),
    "full": Mode("all checks with more seeds", "all", "full", tuple(STATIC), MANY_WORKERS),
}


def main() -> int:
    """Run the requested checks; return 0 if all passed."""
    if signal.getsignal(signal.SIGINT) is signal.SIG_DFL:  # bin/start.py
        signal.signal(signal.SIGINT, signal.default_int_handler)
    options, for_pytest = parse(sys.argv[1:])
    os.chdir(ROOT)
    if options.bugs:
        return wait(
            call([*WITH_CLEANUP, sys.executable, "-I", "-m", "tests.mutation", *for_pytest])
        )
    started = time.monotonic()
    if options.fix:
        fix()
    follows_changes = MODES[options.mode].selection != "all" and not options.ignore_changes
    mirrors = find_mirrors(options.mode) if follows_changes and not for_pytest else []
    checks = {} if for_pytest else start_static(options.mode)
    failed = run_pytest(options, for_pytest, mirrors) + finish_static(checks)
    seconds = time.monotonic() - started
    what = "the tests you named" if for_pytest else MODES[options.mode].title
    if options.mode == "default" and not for_pytest:
        say("\nMost tests were left out; `bin/test --remaining` runs them.")
    if failed:
        say(f"\nFAILED: {', '.join(failed)}  ({what}, {seconds:.0f} s)")
        return 1
    say(f"\nPASSED: {what}  ({seconds:.0f} s)")
    return 0


def parse(arguments: list[str]) -> tuple[argparse.Namespace, list[str]]:
    """Separate our options from those of pytest."""
    parser = argparse.ArgumentParser(
        prog="bin/test",
        description="Check formatting, lint, types and import layers, and run the tests.\n"
        "Without options it runs the tests of features, completeness and Raft (about two\n"
        "minutes), plus the tests that mirror or import the files that differ from upstream.",
        epilog="Anything else is passed on to pytest, which then runs alone:\n"
        "  bin/test tests/raftcache/raft -k election",
        formatter_class=argparse.RawDescriptionHelpFormatter,
        allow_abbrev=False,
    )
    mode = parser.add_mutually_exclusive_group()
    for name, text in (
        ("all", "all tests; tests/install.sh installs the programs that some of them need"),
        ("remaining", "only the tests that plain bin/test leaves out"),
        ("full", "all tests, with 50 times as many seeds and examples"),
    ):
        mode.add_argument(f"--{name}", action="store_const", dest="mode", const=name, help=text)
    mode.add_argument(
        "--quick", action="store_const", dest="mode", const="default", help="the same as no option"
    )
    parser.set_defaults(mode="default", flags=[])
    mode.add_argument(
        "--completeness",
        action="store_true",
        help="only the tests that tell where a new operation, command or setting is still missing",
    )
    mode.add_argument(
        "--bugs",
        action="store_true",
        help="seed bugs, and see what finds them; an hour or two. `bin/test --bugs -- --help`",
    )
    parser.add_argument(
        "--fix", action="store_true", help="first format the code and fix lint errors"
    )
    parser.add_argument(
        "--ignore-changes",
        action="store_true",
        help="select the tests as if no file differed from the upstream branch",
    )
    parser.add_argument(
        "--shuffle",
        type=int,
        metavar="SEED",
        help="run the tests in a random order; the same number gives the same order",
    )
    parser.add_argument(
        "--budget",
        type=whole_seconds,
        metavar="SECONDS",
        help="with --remaining: use the order of CI, and after this time start only the cases "
        "that CI always runs",
    )
    for option, text in (
        ("--no-skips", "let skipped tests fail, as in CI"),
        ("--record-durations", "update tests/durations.json with the times of this run"),
    ):
        parser.add_argument(option, action="append_const", dest="flags", const=option, help=text)
    options, for_pytest = parser.parse_known_args(arguments)
    if "--record-durations" in options.flags and options.mode == "full":
        parser.error("--record-durations needs the usual number of seeds: use --all, not --full")
    if options.budget is not None and options.mode != "remaining":
        parser.error("--budget chooses among the remaining tests: use it with --remaining")
    if options.completeness:
        for_pytest = ["-q", "--tb=short", *select_marked("completeness"), *for_pytest]
    return options, [argument for argument in for_pytest if argument != "--"]


def whole_seconds(text: str) -> int:
    """Read the value of an option."""
    if not text.isdecimal():
        raise argparse.ArgumentTypeError(f"{text!r} is not a whole number of seconds, 0 or more")
    return int(text)


def select_marked(marker: str) -> list[str]:
    """Return the arguments with which pytest runs the marked tests, and collects no other files."""
    mark = f"pytest.mark.{marker}".encode()
    files = [path for path in ROOT.glob("tests/**/test_*.py") if mark in path.read_bytes()]
    return ["-m", marker, *map(str, sorted(files))]


def find_mirrors(mode: str) -> list[str]:
    """Return the test files that the changes add to plain `bin/test`, and name them."""
    try:
        base, files = find_changes(ROOT)
    except GitError as error:
        say(f"No tests were selected by changes: {error}")
        return []
    tests = selected_tests(ROOT, files)
    if not tests:
        say(f"No tests were selected by changes: no file differs from {base}")
        return []
    verb = "Added" if mode == "default" else "Left to plain bin/test"
    say(f"{verb}, because they mirror or import files that differ from {base}:")
    for line in describe(ROOT, tests):
        say(f"  {line}")
    return sorted(str(test.relative_to(ROOT)) for test in tests)


def fix() -> None:
    """Let ruff fix what it can. The lint step reports the rest."""
    for arguments in (
        ["check", "--fix", "--quiet", "--exit-zero", "."],
        ["format", "--quiet", "."],
    ):
        call([str(BIN / "ruff"), *arguments]).wait()
    say("  formatted the code, and fixed what ruff can fix")


def start_static(mode: str) -> Checks:
    """Start the checks other than tests."""
    started: Checks = {}
    for name in MODES[mode].static:
        program, *arguments = STATIC[name]
        output = tempfile.TemporaryFile()  # noqa: SIM115 - `finish_static` closes it
        started[name] = call([str(BIN / program), *arguments], output=output), output
    return started


def finish_static(checks: Checks) -> list[str]:
    """Print the results of the static checks; return the names of the failed checks."""
    failed = []
    for name, (process, output) in checks.items():
        with output:
            say(f"  {name:8} {'FAILED' if process.wait() else 'ok'}")
            if process.returncode:
                failed.append(name)
                output.seek(0)
                for line in output.read().decode(errors="replace").splitlines():
                    say(f"    {line}")
                if name in {"format", "lint"}:
                    say("    bin/test --fix corrects much of this")
    return failed


def run_pytest(options: argparse.Namespace, for_pytest: list[str], mirrors: list[str]) -> list[str]:
    """Run the tests, and show their progress; return what failed."""
    mode = MODES[options.mode]
    if for_pytest and options.mode == "default":
        mode = MODES["all"]  # named tests run with their usual seeds
    # tests/support/durations.py makes the groups and orders them. xdist would hand the test that
    # ended a worker to the next one, so workers are not restarted.
    parallel = ["-n", str(mode.workers), "--dist", "loadgroup", "--no-loadscope-reorder"]
    selected = for_pytest or ["-q", *parallel, "--max-worker-restart=0"]
    arguments = [*selected, *options.flags, *(f"--mirror={file}" for file in mirrors)]
    if mode.selection != "all":
        arguments.append(f"--selection={mode.selection}")
    if options.budget is not None:
        arguments.append(f"--deadline={int(time.monotonic()) + options.budget}")
    if options.shuffle is not None:
        arguments.append(f"--shuffle={options.shuffle}")
    if options.mode == "full":
        arguments += ["--timeout=3600", "-o", "faulthandler_timeout=3900"]
    # A change is tested, and a time is recorded, with as many seeds as in CI.
    effort = "usual" if mirrors or "--record-durations" in options.flags else mode.effort
    environment = {"RAFTCACHE_TEST_EFFORT": effort, **os.environ}
    # Otherwise each worker would compile all tests again in each run.
    environment.pop("PYTHONDONTWRITEBYTECODE", None)
    if not for_pytest:
        compile_tests(mode.selection, environment)
    code = wait(call([*WITH_CLEANUP, *PYTEST, *arguments], environment=environment))
    if code == PYTEST_FOUND_NOTHING:
        return ["tests (none was found)"]
    return ["tests"] if code else []


def compile_tests(selection: str, environment: dict[str, str]) -> None:
    """In a new clone, let one process compile the tests, so that not each worker does it."""
    typical_folder = "tests/docs" if selection == "default" else "tests/system/jobs"
    if not any(ROOT.glob(f"{typical_folder}/__pycache__/test_*.pyc")):
        collect = [*PYTEST, "--collect-only", "-qq", f"--selection={selection}"]
        with tempfile.TemporaryFile() as output:  # the workers report the errors
            wait(call(collect, output=output, environment=environment))


def call(
    arguments: list[str],
    *,
    output: IO[bytes] | None = None,
    environment: dict[str, str] | None = None,
) -> "subprocess.Popen[bytes]":
    """Start one step."""
    return subprocess.Popen(  # noqa: S603 - our own arguments, no shell
        arguments, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=environment
    )


def wait(process: "subprocess.Popen[bytes]") -> int:
    """Return the exit code of a step. After Ctrl-C, it may first stop its clusters."""
    try:
        return process.wait()
    except KeyboardInterrupt:
        process.wait()
        raise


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
