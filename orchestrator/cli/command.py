"""Declares commands: functions with their arguments, whose docstrings are the help pages."""

import argparse
from collections.abc import Callable
from functools import cached_property
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias

from ..errors import NoCluster
from ..hosting.folder.paths import Paths, locate
from ..units import parse_duration_ms
from .console import Console

if TYPE_CHECKING:
    from ..admin.access import ClusterAccess
    from ..admin.remote.access import RemoteAccess


class DefaultSeconds(float):
    """A time limit that the user has not chosen."""


class CommandCall:
    """What a command receives: its options, its output and its cluster."""

    def __init__(self, options: argparse.Namespace, console: Console) -> None:
        self.options = options
        self.console = console

    @cached_property
    def remote(self) -> "RemoteAccess | None":
        """The cluster at the given endpoints; None if the command is for a cluster on this host.

        A cluster.yaml takes precedence over RAFTCACHE_ENDPOINTS, because `run`, `lock` and `env`
        also set that variable for local clusters.
        """
        from .target import find_remote

        return find_remote(self.options, self.console)

    @property
    def cluster(self) -> "ClusterAccess":
        """Access to the cluster that the command is for."""
        if self.remote is not None:
            return self.remote
        from ..hosting.access import LocalAccess

        return LocalAccess(self.paths)

    @property
    def paths(self) -> Paths:
        """The cluster of this host that the command is for, looked up at each use."""
        return locate(self.options.file, self.options.state)

    @property
    def paths_if_any(self) -> Paths | None:
        """Like :attr:`paths`, but None if there is no cluster.yaml."""
        try:
            return self.paths
        except NoCluster:
            return None

    def request_seconds(self, seconds: float) -> float:
        """Return the time limit of a request. A default grows if elections are slow."""
        if isinstance(seconds, DefaultSeconds) and self.remote is None:
            return seconds + self.cluster.load().extra_seconds
        return seconds


Argument: TypeAlias = Callable[[Any], object]
"""Adds an argument to a parser, or to a group of arguments."""


class Command(NamedTuple):
    """A command."""

    run: Callable[[CommandCall], int | None]
    """Runs the command; returns the exit code, or None for 0. Its docstring is the help page."""
    arguments: tuple[Argument, ...]


def command(*arguments: Argument) -> Callable[[Callable[[CommandCall], int | None]], Command]:
    """Make a function a command with these arguments."""
    return lambda run: Command(run, arguments)


def argument(*names: str, **settings: Any) -> Argument:
    """Declare an argument with the settings of :meth:`argparse.ArgumentParser.add_argument`.

    If ``type`` raises a ``ValueError``, its message is printed.
    """
    if "type" in settings:
        settings["type"] = _with_message(settings["type"])
    return lambda parser: parser.add_argument(*names, **settings)


def switch(*names: str, **settings: Any) -> Argument:
    """Declare an option that takes no value."""
    return argument(*names, action="store_true", **settings)


def exclusive(*arguments: Argument) -> Argument:
    """Declare arguments of which only one can be given."""

    def add(parser: argparse.ArgumentParser) -> None:
        group = parser.add_mutually_exclusive_group()
        for add_argument in arguments:
            add_argument(group)

    return add


def _with_message(parse: Callable[[str], Any]) -> Callable[[str], Any]:
    def convert(text: str) -> Any:
        try:
            return parse(text)
        except ValueError as error:
            raise argparse.ArgumentTypeError(str(error)) from None

    return convert


def number(low: int, high: int) -> Callable[[str], int]:
    """Return a parser for whole numbers."""

    def parse(text: str) -> int:
        if not text.isascii() or not text.isdigit() or not low <= int(text) <= high:
            raise ValueError(f"'{text[:20]}' is not a number from {low} to {high}")
        return int(text)

    return parse


def to_seconds(text: str) -> float:
    """Parse a duration such as ``1.5s``."""
    return parse_duration_ms(text) / 1000


def request_timeout(default: float | None = None) -> Argument:
    """Declare ``--timeout``, the deadline of each request of a command.

    If neither the user nor ``default`` gives a value, each request keeps its own time limit.
    """
    shown = "a few seconds" if default is None else f"{default:g}s"
    return argument(
        "--timeout",
        type=to_seconds,
        default=default and DefaultSeconds(default),
        metavar=f"{default or 30:g}s",
        help=f"deadline of each request (default: {shown})",
    )
