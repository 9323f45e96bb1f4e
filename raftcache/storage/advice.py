"""What users can do about a directory that a node can't use."""

import os
from contextlib import suppress
from typing import Final

from raftcache.common.text.program import PROGRAM
from raftcache.errors import CorruptRecord, WrongDirectory

STANDALONE: Final = "state"
"""The name of the directory of a node that `raftcache node` has started, in its folder."""


class OtherFormat(WrongDirectory):
    """Another version of the program has written a file, which may well be sound."""


def is_damage(error: Exception) -> bool:
    """Return whether an error says that a node's data is damaged, incomplete or not its own."""
    return isinstance(error, CorruptRecord | WrongDirectory) and not isinstance(error, OtherFormat)


def with_absolute_paths(message: str, directory: str) -> str:
    """Complete the paths in a message, because its reader has another working directory.

    A local node opens its directory by a relative path, so that the cluster's folder can be moved.
    """
    if directory.startswith("../"):
        with suppress(FileNotFoundError):  # The working directory was deleted.
            return message.replace(directory, os.path.abspath(directory))  # noqa: PTH100
    return message


def how_to_replace(directory: str, node: str = "") -> str:
    """Return how a node can join again with the data of the others."""
    folder, _, name = directory.rpartition("/")
    if name == STANDALONE:
        return (
            f"Move {folder} away and start the node again: it joins with the data of the other"
            " nodes"
        )
    return (
        f"While the other nodes have a leader, `{PROGRAM} replace {node or name or 'NODE'}` keeps "
        "its directory under another name and lets the node join again with their data"
    )


def how_to_begin_again(directory: str) -> str:
    """Return how a cluster without other nodes can begin again."""
    folder, _, name = directory.rpartition("/")
    if name == STANDALONE:
        return (
            f"move {folder} away, and begin again from a saved snapshot, with `raftcache node "
            "--restore FILE`, or empty"
        )
    return (
        f"begin again from a saved snapshot, with `{PROGRAM} snapshot restore FILE --wipe "
        f"--nodes 1 && {PROGRAM} up`, or empty, with `{PROGRAM} up --wipe --nodes 1`"
    )


def other_format(path: str, found: int, known: int) -> WrongDirectory:
    """Return the error for a file that another version of the program has written."""
    return OtherFormat(
        f"{path} has format {found}, and this program reads format {known}: "
        f"run the version of Raft Cache that wrote it"
    )
