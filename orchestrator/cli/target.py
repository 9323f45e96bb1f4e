"""Decides whether a command is for a cluster of this host or for one at given endpoints."""

import argparse
import re
from typing import TYPE_CHECKING

from raftcache.client.client_key import KEY_VARIABLE
from raftcache.client.discovery import ENDPOINTS_VARIABLE
from raftcache.common.process.environment import read_variable
from raftcache.common.text.program import PROGRAM, PROGRAM_NAME

from ..errors import OrchestratorError, UsageError
from ..hosting.folder.paths import NoClusterFile, Paths, RemoteParent, locate
from .console import Console
from .registry import WITH_ENDPOINTS

if TYPE_CHECKING:
    from ..admin.remote.access import RemoteAccess

FLAG = "--endpoints"


def endpoints_of(text: str) -> tuple[str, ...]:
    """Parse a list of endpoints, for argparse."""
    from ..admin.addresses import parse_endpoints

    try:
        return parse_endpoints(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def find_remote(options: argparse.Namespace, console: Console) -> "RemoteAccess | None":
    """Return access to a remote cluster, or None if the command is for a local cluster.

    ``--endpoints`` always selects a remote cluster. RAFTCACHE_ENDPOINTS does so only if no local
    cluster is found.
    """
    named = read_variable(ENDPOINTS_VARIABLE).strip()
    if options.endpoints is None and not named:
        return None
    from ..admin.remote.access import RemoteAccess

    key = options.key_file or read_variable(KEY_VARIABLE)
    timeout = getattr(options, "timeout", None) or 0
    if options.endpoints is not None:
        return RemoteAccess(options.endpoints, FLAG, key, timeout)
    try:
        paths = locate(options.file, options.state)
    except (NoClusterFile, RemoteParent):
        return RemoteAccess(_from_variable(named), ENDPOINTS_VARIABLE, key, timeout)
    _warn_of_others(paths, named, console)
    return None


def require_remote_command(options: argparse.Namespace, verb: str) -> None:
    """Check that a command can be used with ``--endpoints``.

    Raises:
        UsageError: the command is local only, or another option names a cluster of this host.
    """
    if options.endpoints is None:
        return
    if verb not in WITH_ENDPOINTS:
        reason, hint = _local_only(verb, FLAG)
        raise UsageError(reason, hint=hint)
    for name in ("file", "state"):
        if getattr(options, name) is not None:
            raise UsageError(f"{FLAG} and --{name} name two clusters; use one of them")


def explain_missing_file(error: OrchestratorError, verb: str) -> None:
    """Add advice about remote clusters to the error for a missing cluster.yaml.

    If the command accepts ``--endpoints``, the hint suggests that option. Otherwise, a user who has
    set RAFTCACHE_ENDPOINTS is told that the command needs a local cluster.
    """
    if verb in WITH_ENDPOINTS:
        error.hint += (
            f"\n{PROGRAM_NAME} {verb} {FLAG} HOST   for nodes that `raftcache node` has started"
        )
    elif read_variable(ENDPOINTS_VARIABLE).strip():
        reason, hint = _local_only(verb, ENDPOINTS_VARIABLE)
        error.reason = f"{reason}, and {error.reason}"
        error.hint = hint


def _local_only(verb: str, source: str) -> tuple[str, str]:
    return (
        f"`{verb}` is not for {source}: it works with processes and files of this host only",
        f"commands for {source}: {', '.join(sorted(WITH_ENDPOINTS))}",
    )


def cluster_options(options: argparse.Namespace) -> dict[str, str]:
    """Return the options by which the user has selected the cluster, with their values."""
    given = {"--file": options.file, "--state": options.state}
    if options.endpoints is not None:
        given[FLAG] = ",".join(endpoint.removeprefix("tcp://") for endpoint in options.endpoints)
    given["--key"] = options.key_file
    return {option: value for option, value in given.items() if value is not None}


def without_local_commands(hint: str) -> str:
    """Leave out the lines that suggest a command which only a cluster of this host has."""
    command = re.compile(rf"(?<![^\s`]){re.escape(str(PROGRAM))} ([a-z]+)")
    usable = {*WITH_ENDPOINTS, "node"}  # `node` runs on any host.
    return "\n".join(line for line in hint.splitlines() if usable.issuperset(command.findall(line)))


def _from_variable(named: str) -> tuple[str, ...]:
    try:
        return endpoints_of(named)
    except argparse.ArgumentTypeError as error:
        raise UsageError(f"{ENDPOINTS_VARIABLE}: {error}") from None


def _warn_of_others(paths: Paths, named: str, console: Console) -> None:
    """Warn if the local cluster is used while RAFTCACHE_ENDPOINTS names another cluster."""
    from ..hosting.folder.state import load_existing

    try:
        own = {node.client for node in load_existing(paths).nodes}
        is_other = not own & set(endpoints_of(named))
    except (OrchestratorError, argparse.ArgumentTypeError):
        is_other = True
    if is_other:
        console.note(
            f"this is the cluster of {paths.file or paths.state}, not that of "
            f'{ENDPOINTS_VARIABLE}; for that cluster, use {FLAG} "${ENDPOINTS_VARIABLE}"'
        )
