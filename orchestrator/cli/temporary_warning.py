"""Warns that ``authentication`` in cluster.yaml does not protect a temporary cluster."""

from contextlib import suppress

from raftcache.common.system.local_users import can_tell_users

from ..display import from_here
from ..errors import OrchestratorError
from ..hosting.config.cluster_file import read_spec
from .command import CommandCall


def warn_of_open_temporary_cluster(call: CommandCall) -> None:
    """Print the warning if cluster.yaml locks out users whom this system can't tell apart."""
    with suppress(OrchestratorError):  # A temporary cluster needs no valid file.
        file = call.paths.file
        if file is not None and read_spec(file).spec.authentication and not can_tell_users():
            call.console.note(
                f"warning: a temporary cluster has no authentication, despite {from_here(file)}; "
                "the other users of this host can read and write its data"
            )
