"""Suggests the commands that restart or replace a cluster, and keep its data."""

from typing import NamedTuple

from raftcache.common.text.program import PROGRAM, unused_file_name

from ...display import shell_word
from .state import MEMORY, ClusterState


class Remedy(NamedTuple):
    """What a user can do about a problem: edit cluster.yaml, run commands, or both."""

    commands: tuple[str, ...] = ()
    """Without the name of the program, such as ``scale 5``."""
    effect: str = ""
    """What the remedy achieves. If it has no edits and no commands, what to do by hand."""
    edits: tuple[tuple[str, str], ...] = ()
    """The settings to write into ``file`` first, with their values."""
    file: str = ""

    @property
    def command_line(self) -> str:
        """The commands as they are typed."""
        return " && ".join(f"{PROGRAM} {command}" for command in self.commands)

    def __str__(self) -> str:
        """Return a line for each edit, and a line with the commands."""
        lines = []
        for setting, value in self.edits:
            section, _, key = setting.rpartition(".")
            place = f"the section `{section}` of {self.file}" if section else self.file
            lines.append(f"write {key}: {value}   in {place}")
        if not lines:
            return f"{self.command_line}   {self.effect}".strip()
        if self.commands:
            return "\n".join([*lines, f"then:  {self._replace(edits=())}"])
        return "\nand  ".join(lines) + f" {self.effect}".rstrip()


def restart_of_nodes(state: ClusterState) -> Remedy:
    """Return the least disruptive commands that apply new settings or new code to all nodes."""
    if state.durability != MEMORY or len(state.voters()) > state.quorum():
        return Remedy(("restart --rolling",))
    return full_restart(state)


def full_restart(state: ClusterState | None, up_options: str = "") -> Remedy:
    """Return the commands that also restart supervisord."""
    commands = ("down", f"up{up_options}")
    return keeping_keys(*commands) if state and state.durability == MEMORY else Remedy(commands)


def empty_cluster(nodes: int) -> Remedy:
    """Return the command that replaces a cluster by an empty cluster."""
    return Remedy((f"up --wipe --nodes {nodes}",), "deletes the data and makes a new cluster")


def keeping_keys(*commands: str) -> Remedy:
    """Add an export and an import, because a cluster in memory can't begin with a snapshot."""
    file = unused_file_name("data", "jsonl")
    effect = "keeps the keys, but no locks; stop the clients first"
    return Remedy((f"export {file}", *commands, f"import {file}"), effect)


def into_memory(nodes: int, *, is_running: bool) -> Remedy:
    """Return the commands that copy the keys on disk into a new cluster with data in memory."""
    wipe = empty_cluster(nodes).commands
    if is_running:
        return keeping_keys(*wipe)
    file = unused_file_name("data", "snapshot")
    commands = ("down", f"snapshot save {file} --offline", *wipe, f"import {file}")
    return Remedy(commands, "keeps the keys, but no locks")


def rebuild_from_snapshot(nodes: int, *, is_in_memory: bool, needs_wipe: bool = True) -> Remedy:
    """Return the commands that move all data into a new cluster with data on disk."""
    file = unused_file_name("data", "snapshot")
    save = f"snapshot save {file}"
    restore = f"snapshot restore {file} {'--wipe ' if needs_wipe else ''}--nodes {nodes}"
    if is_in_memory:
        return Remedy((save, "down", restore, "up"), "keeps the data; stop the clients first")
    effect = "makes a new cluster with the same data, but no locks"
    return Remedy(("down", f"{save} --offline", restore, "up"), effect)


def restore_command(source: str, nodes: int | None, *, keep_ttl: bool) -> Remedy:
    """Return the command that repeats a restore."""
    options = (f" --nodes {nodes}" if nodes else "") + (" --keep-ttl" if keep_ttl else "")
    return Remedy((f"snapshot restore {shell_word(source)}{options}",))
