"""Checks that the file of a command belongs to the cluster in the state folder.

All files of a folder have the same state folder by default. A cluster's own file may be edited or
deleted, so it is recognised by its path. Any other file must have the cluster's name and ports.
"""

import os
from importlib.util import find_spec
from pathlib import Path
from typing import Protocol

from raftcache.common.text.program import PROGRAM_NAME

from ...display import from_here, shell_word
from ...errors import BadConfiguration
from ..config import FILE_NAME, STATE_NAME
from ..config.spec import Spec
from .paths import Paths, describe_non_file


class OtherCluster(BadConfiguration):
    """The state folder has another cluster than the file describes."""

    may_be_edited = False
    """Whether it may yet be the cluster's own file, with another name and other ports."""


class KnownCluster(Protocol):
    """The fields of cluster.json that tie a cluster to its file."""

    cluster: str
    host: str
    base_port: int
    base_port_auto: bool
    file: str
    folder: str


def record_file(paths: Paths, state: KnownCluster) -> None:
    """Record the file and the state folder of this command, unless the recorded ones exist."""
    if not (state.folder and os.path.lexists(Paths(Path(state.folder), None).cluster_json)):
        state.folder = str(paths.state)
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
        is_own = _is_likeliest(paths, file)
    elif state.file:
        is_own = _is_recorded(paths, file, state) or _describes(file, state)
    else:
        is_own = _looks_edited(paths, file, state) or _describes(file, state)
    if not is_own:
        raise _other_cluster(paths, file, state)


def records_file(paths: Paths, state: KnownCluster) -> bool:
    """Return whether the state names the file of this command, rather than a similar file."""
    return bool(state.file and paths.file and _is_recorded(paths, paths.file, state))


def _is_recorded(paths: Paths, file: Path, state: KnownCluster) -> bool:
    recorded = Path(os.path.normpath(paths.state / state.file))
    return (recorded.parent.resolve(), recorded.name) == (file.parent.resolve(), file.name)


def _is_likeliest(paths: Paths, file: Path) -> bool:
    """Return False if the state folder is the default folder of another file, cluster.yaml."""
    is_default = paths.state.name == STATE_NAME and paths.state.with_name(FILE_NAME).is_file()
    return file.name == FILE_NAME or not is_default


def _looks_edited(paths: Paths, file: Path, state: KnownCluster) -> bool:
    """Judge a file if cluster.json names none, because it is older or was rebuilt."""
    is_plausible = file.name == FILE_NAME or _spec_in(file) is None or _resembles(file, state)
    return is_plausible and _is_likeliest(paths, file) and not _has_other_file(file, state)


def _may_be_edited(file: Path, state: KnownCluster) -> bool:
    """Return whether neither cluster.json nor a file that fits better speaks against a file."""
    if state.file or _has_other_file(file, state):
        return False
    others = _files_beside(file)
    return _resembles(file, state) or not any(_resembles(other, state) for other in others)


def _has_other_file(file: Path, state: KnownCluster) -> bool:
    return any(_describes(other, state) for other in _files_beside(file))


def _files_beside(file: Path) -> set[Path]:
    """Return no files without the extra, because `status` and `get` must work without a parser."""
    return set(file.parent.glob("*.y*ml")) - {file} if find_spec("yaml") else set()


def _resembles(file: Path, state: KnownCluster) -> bool:
    spec = _spec_in(file)
    return spec is not None and (
        state.cluster in {"", spec.cluster} or spec.base_port == state.base_port
    )


def _describes(file: Path, state: KnownCluster) -> bool:
    spec = _spec_in(file)
    if spec is None or state.cluster not in {"", spec.cluster} or spec.host != state.host:
        return False
    if spec.base_port is not None:
        return spec.base_port == state.base_port
    if state.file or not state.cluster:
        return state.base_port_auto
    # A rebuilt state does not know whether its ports were chosen automatically.
    others = filter(None, map(_spec_in, _files_beside(file)))
    return state.base_port_auto or all(other.base_port != state.base_port for other in others)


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
    recorded = paths.recorded_file()
    its_file = (
        f" --file {shell_word(from_here(recorded))}" if recorded and recorded.is_file() else ""
    )
    error = OtherCluster(
        f"{folder} {found}, and {named} {wanted}",
        nothing_was="done",
        hint=f"{PROGRAM_NAME} --file {shell_word(named)} --state {own} ...   "
        "for that file's cluster\n"
        f"{PROGRAM_NAME}{its_file} --state {shell_word(folder)} ...   for the cluster in {folder}",
    )
    error.may_be_edited = state is not None and _may_be_edited(file, state)
    return error


def _state_folder_for(file: Path) -> Path:
    """Return the state folder beside a file that has its cluster, or else a name for one."""
    for stored in file.parent.glob("*/cluster.json"):
        if Paths(stored.parent, None).recorded_file() == file:
            return stored.parent
    default = file.with_name(STATE_NAME)
    is_default = file.name == FILE_NAME and not default.exists()
    return default if is_default else file.with_name(f"{STATE_NAME}-{file.stem}")
