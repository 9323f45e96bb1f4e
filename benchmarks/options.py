"""The options that several benchmarks have."""

import argparse
import math
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Final

from orchestrator.cli.command import to_seconds


class UsageError(Exception):
    """The options of a benchmark are invalid. The message is printed below its usage."""


def positive_int(text: str) -> int:
    """Parse a whole number above 0."""
    if (number := int(text)) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return number


def positive_float(text: str) -> float:
    """Parse a finite number above 0."""
    if not 0 < (number := float(text)) < math.inf:
        raise argparse.ArgumentTypeError("must be a finite number above 0")
    return number


_SHARED: Final[dict[str, tuple[Callable[[str], object], str]]] = {
    "callers": (positive_int, "number of concurrent callers"),
    "connections": (positive_int, "number of connections"),
    "down_after": (to_seconds, "how soon a Sentinel considers the primary down"),
    "jobs": (positive_int, "number of jobs in the queue"),
    "keys": (positive_int, "number of keys"),
    "out": (Path, "folder for the results"),
    "rounds": (positive_int, "how often each load is measured"),
    "seconds": (positive_float, "duration of each measurement"),
    "times": (positive_int, "how often each fault occurs"),
}


def add_shared_options(parser: argparse.ArgumentParser, **defaults: object) -> None:
    """Add the named options, with the defaults of this benchmark."""
    for name, default in defaults.items():
        parse, text = _SHARED[name]
        flag = f"--{name.replace('_', '-')}"
        parser.add_argument(
            flag, type=parse, default=default, help=f"{text} (default: %(default)s)"
        )


def add_selection(parser: argparse.ArgumentParser, choices: Collection[str]) -> None:
    """Add ``--only``, which takes some of the choices. Without it, the value is None."""

    def parse(text: str) -> list[str]:
        names = text.split(",")
        if not set(names) <= set(choices):
            raise argparse.ArgumentTypeError(f"takes some of {', '.join(choices)}")
        return names

    parser.add_argument(
        "--only", type=parse, action="extend", metavar=",".join(choices), help="default: all"
    )
