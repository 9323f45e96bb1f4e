"""Suggests the commands that restart a running cluster and keep its data."""

import os
from itertools import count

from raftcache.common.text.program import PROGRAM

from .state import MEMORY, ClusterState


def survives_rolling_restart(state: ClusterState) -> bool:
    """Return whether a node gets its data back: from its disk, or from a remaining majority."""
    return state.durability != MEMORY or len(state.voters()) > state.quorum()


def restart_of_nodes(state: ClusterState) -> str:
    """Return the least disruptive commands that apply new settings or new code to all nodes."""
    if survives_rolling_restart(state):
        return f"{PROGRAM} restart --rolling"
    return full_restart(state)


def full_restart(state: ClusterState | None) -> str:
    """Return the commands that also restart supervisord."""
    if state is not None and state.durability == MEMORY:
        return keeping_keys(f"{PROGRAM} down && {PROGRAM} up")
    return f"{PROGRAM} down && {PROGRAM} up"


def keeping_keys(commands: str) -> str:
    """Add an export and an import, because a cluster in memory can't begin with a snapshot."""
    file = _unused_name("jsonl")
    return (
        f"{PROGRAM} export {file} && {commands} && {PROGRAM} import {file}   "
        "keeps the keys, but no locks; stop the clients first"
    )


def rebuild_from_snapshot(*, is_in_memory: bool, needs_wipe: bool = True) -> str:
    """Return the commands that move all data into a new cluster with data on disk."""
    file = _unused_name("snapshot")
    save = f"{PROGRAM} snapshot save {file}"
    restore = f"{PROGRAM} snapshot restore {file}{' --wipe' if needs_wipe else ''} && {PROGRAM} up"
    if is_in_memory:
        return f"{save} && {PROGRAM} down && {restore}   keeps the data; stop the clients first"
    return f"{PROGRAM} down && {save} --offline && {restore}"


def _unused_name(suffix: str) -> str:
    """Return a name for a new file in the working directory."""
    names = (f"data-{number}.{suffix}" for number in count(1))
    return next(name for name in names if not os.path.lexists(name))
