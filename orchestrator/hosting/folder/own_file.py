"""Checks that the file of a command belongs to the cluster in the state folder.

All files of a folder have the same state folder by default. A cluster's own file may be edited or
deleted, so it is recognised by its path. Any other file must have the cluster's name and ports.
"""

import os
from contextlib import suppress
from pathlib import Path
from typing import Protocol

import msgspec

from raftcache.common.text.program import PROGRAM_NAME

from ...display import from_here, shell_word
from ...errors import BadConfiguration
from ..config import FILE_NAME, STATE_NAME
from ..config.spec import Spec
from .paths import Paths, describe_non_file


class OtherCluster(BadConfiguration):
    """The state folder has another cluster than the file describes."""


class KnownCluster(Protocol):
    """The fields of cluster.json that tie a cluster to its file."""

    cluster: str
    host: str
    base_port: int
    file: str


def record_file(paths: Paths, state: KnownCluster) -> None:
    """Make the file of this command the cluster's own file, unless it still has one."""
    if not Path(os.path.normpath(paths.state / state.file)).is_file() and paths.file is not None:
        state.file = os.path.relpath(paths.file, paths.state)


def require_own_file(paths: Paths, state: KnownCluster | None) -> None:
    """Refuse the file of another cluster. ``state`` is None if the cluster is unknown.

    Raises:
        OtherCluster: the hint has the commands for both clusters.
    """
    file = paths.file
    if file is None or paths.is_named_by_state:
        return
    if state is None:
        is_own = file.name == FILE_NAME or not _has_default_file(paths)
    elif state.file:
        is_own = state.file == os.path.relpath(file, paths.state) or _describes(file, state)
    else:
        is_own = _describes(file, state) or _may_be_edited(paths, file, state)
    if not is_own:
        raise _other_cluster(paths, file, state)


def _has_default_file(paths: Paths) -> bool:
    return paths.state.name == STATE_NAME and paths.state.with_name(FILE_NAME).is_file()


def _may_be_edited(paths: Paths, file: Path, state: KnownCluster) -> bool:
    """Judge a file if cluster.json names none, because it is older or was rebuilt."""
    if any(_describes(other, state) for other in file.parent.glob("*.y*ml")):
        return False
    return file.name == FILE_NAME or (_spec_in(file) is None and not _has_default_file(paths))


def _describes(file: Path, state: KnownCluster) -> bool:
    spec = _spec_in(file)
    return (
        spec is not None
        and state.cluster in {"", spec.cluster}
        and spec.host == state.host
        and spec.base_port in {None, state.base_port}
    )


def _spec_in(file: Path) -> Spec | None:
    from ..config.cluster_file import read_spec  # noqa: PLC0415 - most commands need no parser

    try:
        return read_spec(file).spec
    except BadConfiguration:
        return None


def _other_cluster(paths: Paths, file: Path, state: KnownCluster | None) -> OtherCluster:
    named, folder = from_here(file), from_here(paths.state)
    if not file.is_file():
        return OtherCluster(f"{named}: {describe_non_file(file)}")
    found = f"may have the cluster of {FILE_NAME}"
    if state is not None:
        found = f"has the cluster '{state.cluster}' with base_port {state.base_port}"
    spec = _spec_in(file)
    wanted = "is not valid" if spec is None else f"describes another cluster, '{spec.cluster}'"
    own = shell_word(from_here(_state_folder_for(file)))
    return OtherCluster(
        f"nothing was done: {folder} {found}, and {named} {wanted}",
        hint=f"{PROGRAM_NAME} --file {shell_word(named)} --state {own} ...   "
        "for that file's cluster\n"
        f"{PROGRAM_NAME} --state {shell_word(folder)} ...   for the cluster in {folder}",
    )


def _state_folder_for(file: Path) -> Path:
    """Return the state folder beside a file that has its cluster, or else a name for one."""
    for stored in file.parent.glob("*/cluster.json"):
        with suppress(OSError, msgspec.DecodeError):
            fields = msgspec.json.decode(stored.read_bytes(), type=dict)
            if fields.get("file") == os.path.relpath(file, stored.parent):
                return stored.parent
    return file.with_name(f"{STATE_NAME}-{file.stem}")
