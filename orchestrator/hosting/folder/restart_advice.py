"""Suggests the commands that restart a running cluster and keep its data."""

from raftcache.common.text.program import PROGRAM, unused_file_name

from ...display import shell_word
from .state import MEMORY, ClusterState


def restart_of_nodes(state: ClusterState) -> str:
    """Return the least disruptive commands that apply new settings or new code to all nodes."""
    if state.durability != MEMORY or len(state.voters()) > state.quorum():
        return f"{PROGRAM} restart --rolling"
    return full_restart(state)


def full_restart(state: ClusterState | None, up_options: str = "") -> str:
    """Return the commands that also restart supervisord."""
    commands = f"{PROGRAM} down && {PROGRAM} up{up_options}"
    return keeping_keys(commands) if state is not None and state.durability == MEMORY else commands


def empty_cluster(state: ClusterState) -> str:
    """Return the command that replaces a cluster by an empty cluster of its present size."""
    return f"{PROGRAM} up --wipe --nodes {len(state.voters())}"


def keeping_keys(commands: str) -> str:
    """Add an export and an import, because a cluster in memory can't begin with a snapshot."""
    file = unused_file_name("data", "jsonl")
    return (
        f"{PROGRAM} export {file} && {commands} && {PROGRAM} import {file}   "
        "keeps the keys, but no locks; stop the clients first"
    )


def rebuild_from_snapshot(
    state: ClusterState, *, is_in_memory: bool, needs_wipe: bool = True
) -> str:
    """Return the commands that move all data into a new cluster with data on disk."""
    file = unused_file_name("data", "snapshot")
    save = f"{PROGRAM} snapshot save {file}"
    options = f"{'--wipe ' if needs_wipe else ''}--nodes {len(state.voters())}"
    restore = f"{PROGRAM} snapshot restore {file} {options} && {PROGRAM} up"
    if is_in_memory:
        return f"{save} && {PROGRAM} down && {restore}   keeps the data; stop the clients first"
    return f"{PROGRAM} down && {save} --offline && {restore}"


def restore_command(source: str, nodes: int | None, *, keep_ttl: bool) -> str:
    """Return the command that repeats a restore."""
    options = (f" --nodes {nodes}" if nodes else "") + (" --keep-ttl" if keep_ttl else "")
    return f"{PROGRAM} snapshot restore {shell_word(source)}{options}"
