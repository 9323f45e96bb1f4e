"""Rules for a running cluster whose folder was deleted.

A folder is given up when the working directory of the processes, `run`, is deleted, and they have
not continued in a copy at its path (``Run.deleted``). From then on, a stop replaces no lost files.
"""

from pathlib import Path

from raftcache.common.system.working_folders import folder_of
from raftcache.common.text.program import PROGRAM_NAME

from ...display import shell_word
from ..processes.runs import cluster_folder_of
from .data_folders import is_in_use, lacks_identity
from .paths import Paths
from .state import ClusterState


def has_data_on_disk(paths: Paths, state: ClusterState) -> bool:
    """Return whether a majority has its files, and these are no copies that nobody writes to."""
    folders = [folder for folder in map(paths.data, state.voters()) if _has_log(folder)]
    return len(folders) >= state.quorum() and any(map(is_in_use, folders))


def _has_log(folder: Path) -> bool:
    return not lacks_identity(folder) and any(folder.glob("wal-*.seg"))


def rescue_advice(pid: int) -> list[str]:
    """Return how to save and stop the cluster of a process from anywhere, if it has no folder."""
    folder = folder_of(pid)
    if folder is None or folder.foreign or not folder.deleted or not cluster_folder_of(pid):
        return []
    state = folder.path.parent
    command = f"{PROGRAM_NAME} --state {shell_word(str(state))}"
    return [
        "the latest writes of that cluster may be only in its memory",
        f"with `authentication`, first put a copy of {state} back: it has your credential",
        f"{command} snapshot save FILE   saves its keys, for `snapshot restore`",
        f"{command} down   stops it, and discards what is in memory",
    ]
