"""Finds the endpoints of the local cluster: from RAFTCACHE_ENDPOINTS or from a cluster's folder."""

import stat
from pathlib import Path
from typing import Any, Final

import msgspec

from raftcache.common.network.addresses import split_address
from raftcache.common.process.environment import read_variable
from raftcache.common.system.cluster_support import ADVICE_FOR_WINDOWS, CAN_RUN_CLUSTER
from raftcache.common.system.unix_sockets import HAS_UNIX_SOCKETS, accepts_connections
from raftcache.common.system.working_folders import link_to_folder_of
from raftcache.errors import RaftCacheError

from .requests.interruptions import raise_if_interruption

ENDPOINTS_VARIABLE: Final = "RAFTCACHE_ENDPOINTS"
OWNER_CREDENTIAL: Final = Path("credentials") / "client-admin.json"
"""In the state folder of a cluster with ``authentication``."""
_PORT: Final = 7400
"""The default port for clients of a node that `raftcache node` runs."""
_STATE: Final = Path(".cluster") / "cluster.json"
_ADVICE: Final = (
    "start it with `raftcache up`, or in a clone with `bin/cluster up`"
    if CAN_RUN_CLUSTER
    else ADVICE_FOR_WINDOWS
)
temporary_folders: Final[set[Path]] = set()
"""The clusters that ``temporary_cluster`` runs in this process, for the advice in errors."""


class _Node(msgspec.Struct):
    client: str


class _Process(msgspec.Struct):
    pid: int


class _Cluster(msgspec.Struct):
    """The fields of ``cluster.json``, written by ``bin/cluster``, that a client needs."""

    nodes: list[_Node]
    run_id: str = ""
    supervisor: _Process | None = None
    authentication: bool = False

    @property
    def endpoints(self) -> tuple[str, ...]:
        return tuple(node.client for node in self.nodes)


class NoLocalCluster(RaftCacheError, LookupError):  # noqa: N818 - as the errors of the wire: the fact
    """No running cluster was found here. The message says what is missing."""


def local_endpoints(folder: str | Path | None = None) -> tuple[str, ...]:
    """Return the client endpoints of the local cluster.

    If ``folder`` is None and the environment variable RAFTCACHE_ENDPOINTS is set, the endpoints
    come from that variable; ``bin/cluster run`` sets it for its command. Otherwise they are the
    endpoints of the nearest cluster, searched from ``folder`` (by default the working directory)
    upward.

    Raises:
        NoLocalCluster: No cluster was found, or it is not running.
    """
    named = read_variable(ENDPOINTS_VARIABLE)
    if folder is None and named.strip():
        found = tuple(_with_port(part.strip()) for part in named.split(",") if part.strip())
        if not found:
            raise NoLocalCluster(
                f"{ENDPOINTS_VARIABLE} is {named!r}, which names no node: write it as"
                " tcp://127.0.0.1:7401,tcp://127.0.0.1:7402, or unset it"
            )
        return found
    return _running_cluster(_find_state_file(folder)).endpoints


def _find_state_file(folder: str | Path | None) -> Path:
    try:
        start = Path.cwd() if folder is None else Path(folder).absolute()
    except FileNotFoundError as error:
        raise NoLocalCluster(
            "the working directory was deleted: change to another directory, or set"
            f" {ENDPOINTS_VARIABLE}"
        ) from error
    for parent in (start, *start.parents):
        if _may_be_file(parent / _STATE):
            return parent / _STATE
    raise NoLocalCluster(
        f"{ENDPOINTS_VARIABLE} is not set, and neither {start} nor a folder above it has a cluster"
        f" (.cluster/): {_advice()}"
    )


def _advice() -> str:
    if temporary_folders:
        return (
            "to reach the temporary cluster, use cluster.client(), or start your program with"
            " env=cluster.environment"
        )
    return _ADVICE


def _may_be_file(path: Path) -> bool:
    try:
        return stat.S_ISREG(path.stat().st_mode)
    except OSError as error:
        raise_if_interruption(error)
        return isinstance(error, PermissionError)  # The cluster of another user.


def _with_port(address: str) -> str:
    """Add the default port of a node, as commands do, to an address without one."""
    return f"{address}:{_PORT}" if split_address(address, -1).port < 0 else address


def local_arguments(folder: str | Path | None, options: dict[str, Any]) -> dict[str, Any]:
    """Return ``options`` with the endpoints and the credential of the local cluster.

    If the endpoints come from RAFTCACHE_ENDPOINTS, no credential is added, so the client uses
    RAFTCACHE_KEY. If they come from a cluster's folder, RAFTCACHE_KEY is ignored: the client uses
    the credential in that folder, if the cluster requires one.
    """
    if folder is None and read_variable(ENDPOINTS_VARIABLE).strip():
        return {"endpoints": local_endpoints(), **options}
    file = _find_state_file(folder)
    cluster = _running_cluster(file)
    key = file.parent / OWNER_CREDENTIAL if cluster.authentication else ""
    return {"endpoints": cluster.endpoints, "key": key, **options}


def _running_cluster(file: Path) -> _Cluster:
    try:
        found = msgspec.json.decode(file.read_bytes(), type=_Cluster)
    except (OSError, msgspec.MsgspecError) as error:
        raise_if_interruption(error)
        raise NoLocalCluster(f"{file} can't be read as the state of a cluster: {error}") from error
    if not found.run_id or not _is_running(found.supervisor, file.parent / "run"):
        raise NoLocalCluster(f"the cluster of {file.parent.parent} is not running: {_advice()}")
    return found


def _is_running(supervisor: _Process | None, run: Path) -> bool:
    """Return whether the cluster of this folder is running.

    A copy of the folder has the same cluster.json, whose endpoints belong to the original cluster.
    The working directory of the supervisord process shows which folder it belongs to.
    """
    if supervisor is None:
        return True
    working_folder = link_to_folder_of(supervisor.pid)
    if working_folder is None:
        return not _has_sockets(run) or _is_listening(run)
    try:
        if working_folder.samefile(run):
            return True
    except PermissionError:
        return True  # the process of another user
    except OSError as error:
        raise_if_interruption(error)
    return _is_listening(run)  # a different container sees a different pid


def _has_sockets(run: Path) -> bool:
    """Return whether this process would find the sockets of a running cluster in this folder."""
    try:
        configuration = (run / "supervisord.conf").read_bytes()
    except OSError as error:
        raise_if_interruption(error)
        return False
    return HAS_UNIX_SOCKETS and b"%(here)s/supervisor.sock" in configuration


def _is_listening(run: Path) -> bool:
    return accepts_connections(run / "supervisor.sock")
