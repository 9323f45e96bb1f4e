"""Stores the state of a cluster between commands in ``.cluster/cluster.json``.

A command holds the cluster's lock while it changes the file, which is replaced atomically. The file
has the identity, nodes and ports of the cluster, the wanted state of each node (killed or stopped
on purpose), and an unfinished membership change.
"""

import copy
import fcntl
import os
import secrets
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import msgspec

from raftcache.common.network.addresses import split_address
from raftcache.common.system.process_state import Process, is_alive
from raftcache.common.text.program import PROGRAM

from ...admin.cluster import ClusterInfo, MembershipChange, NodeRecord
from ...errors import BadConfiguration, NoCluster, TryAgain
from ...files import DiskFull, format_json, replace_file
from ...progress import IS_LOCK_WANTED
from ..config.spec import GATEWAY, NODES_MAX, PORT_BAND, Spec
from ..processes.runs import belongs_to, run_in, settle_move
from .own_file import require_own_file
from .paths import Paths, access_denied

FORMAT = 1
LOCK_SECONDS_MAX = 30.0
BLOCK_BYTES = 4096
GROWTH_BYTES = 512
"""Reserve of the state file, by which its content may grow on a full disk."""
MEMORY = "memory"
"""The durability with which nodes keep nothing on disk."""
NODE_NUMBERS = {f"n{number}": number for number in range(1, NODES_MAX + 1)}
"""The usual names of nodes, with the offsets of their ports from ``base_port``."""


class DamagedState(BadConfiguration):
    """cluster.json can be read, but is not valid."""


class ClusterState(ClusterInfo, kw_only=True):
    """The content of cluster.json."""

    format: int = FORMAT
    base_port: int
    base_port_auto: bool
    host: str
    file: str = ""
    """The cluster's own cluster.yaml, relative to the state folder; empty if it is unknown."""
    folder: str = ""
    """The path of the state folder. In a copy, it is the path of the original."""
    bootstrapped: bool = False
    """Whether all node directories were created; a directory that is lost later stays lost."""
    restoring: str = ""
    """Path of the snapshot while node directories are created from it; empty afterwards."""
    restoring_keeps_ttl: bool = False
    run_id: str = ""
    """In the environment of every process of the run; empty once `down` has found none left."""
    supervisor: Process | None = None
    durability: str = "fsync"
    """The value at the last `up`. With ``memory``, the data is lost once no node runs."""

    authentication: bool = False
    """The value at the last `up`: whether the nodes require a credential."""

    settings: dict[str, Any] = msgspec.field(default_factory=dict)
    """The settings of nodes that `up` has last accepted, which a node gets when it is restarted."""

    slow: int = 1
    """The factor of `up --slow` in the present or last run."""

    nodes_in_file: int | None = None
    """The last value of ``nodes`` in cluster.yaml that was applied, or overridden by a command.
    Only another value is an edit. None if it is unknown."""

    is_size_intended: bool = False
    """False while ``nodes_in_file`` may itself be an edit, as in an earlier release's folder."""

    change: MembershipChange | None = None
    """A membership change that is under way or was interrupted."""

    gateway: str = ""
    """Address of the HTTP gateway at the last `up` as ``host:port``; empty if there is none."""
    gateway_name: str = ""
    """The name by which clients reach a gateway with TLS; empty if it has none."""
    redis: str = ""
    """Address of the Redis gateway, like ``gateway``. One process serves both."""
    plaintext: bool = False
    """Whether the gateway requires the password of ``gateway.plaintext``."""

    def renew(self) -> None:
        """Become a new cluster with the same voters. Its new id keeps the old nodes out."""
        self.nodes = [node for node in self.nodes if node.voter]
        for node in self.nodes:
            node.incarnation = 1
        self.cluster_id = secrets.token_hex(16)
        self.bootstrapped = False
        self.change = self.leader = self.old_leader = None

    @property
    def slow_in_force(self) -> int:
        """The factor of slow motion, which lasts until `down`."""
        return self.slow if self.run_id else 1

    def missing_nodes(self, nodes_in_file: int) -> int:
        """Return how many nodes `up` adds for this value of ``nodes`` in cluster.yaml."""
        is_edited = self.nodes_in_file not in {None, nodes_in_file}
        return max(0, nodes_in_file - len(self.nodes)) if is_edited else 0

    def ports(self) -> list[tuple[str, str, int]]:
        """Return every port of the cluster as (node or gateway, purpose, port)."""
        nodes = [
            (record.name, what, split_address(endpoint).port)
            for record in self.nodes
            for what, endpoint in (
                ("clients", record.client),
                ("peers", record.peer),
                ("events", record.events),
            )
        ]
        served = {"HTTP": self.gateway, "Redis": self.redis}
        return nodes + [
            (GATEWAY, what, split_address(address).port)
            for what, address in served.items()
            if address
        ]

    @property
    def has_gateway(self) -> bool:
        """Whether the process of the gateway has a protocol to serve."""
        return bool(self.gateway or self.redis)

    @property
    def redis_url(self) -> str:
        """The URL for clients of Redis; empty if there is no such gateway."""
        if self.redis and self.gateway_name:
            return f"rediss://{self.gateway_name}:{split_address(self.redis).port}"
        return f"redis://{self._reachable(self.redis)}" if self.redis else ""

    @property
    def gateway_url(self) -> str:
        """The URL of the gateway; empty if there is none."""
        if self.gateway and self.gateway_name:
            return f"https://{self.gateway_name}:{split_address(self.gateway).port}"
        return f"http://{self._reachable(self.gateway)}" if self.gateway else ""

    def _reachable(self, address: str) -> str:
        """Return the address at which clients on this host reach a listener."""
        host, port = split_address(address)
        return f"{self.host}:{port}" if host == "0.0.0.0" else address  # noqa: S104 - not bound


def port_offsets(nodes: int) -> list[int]:
    """Return the offsets from ``base_port`` of all ports of the first ``nodes`` nodes."""
    return [band * PORT_BAND + k for band in range(3) for k in range(1, nodes + 1)]


def new_state(spec: Spec, nodes: int, base_port: int) -> ClusterState:
    """Return the initial state of a new cluster, with a new cluster id."""
    return ClusterState(
        cluster=spec.cluster,
        cluster_id=secrets.token_hex(16),
        base_port=base_port,
        base_port_auto=spec.base_port is None,
        host=spec.host,
        durability=spec.durability,
        nodes=first_nodes(spec.host, base_port, nodes),
        nodes_in_file=spec.nodes,
        is_size_intended=True,
    )


def moved_state(state: ClusterState, host: str, base_port: int) -> ClusterState:
    """Return a copy whose nodes have other addresses. The caller sets those of the gateway."""
    moved = copy.deepcopy(state)
    moved.host, moved.base_port = host, base_port
    names = {node.name for node in state.nodes}
    unused = (number for name, number in NODE_NUMBERS.items() if name not in names)
    for node in moved.nodes:
        place = new_record(
            node.name, host, base_port + (NODE_NUMBERS.get(node.name) or next(unused))
        )
        node.client, node.peer, node.events = place.client, place.peer, place.events
    return moved


def first_nodes(host: str, base_port: int, count: int) -> list[NodeRecord]:
    """Return the nodes of a new cluster."""
    return [new_record(f"n{k}", host, base_port + k, incarnation=1) for k in range(1, count + 1)]


def new_record(name: str, host: str, port: int, *, incarnation: int = 0) -> NodeRecord:
    """Return a node with the client port ``port``, and peer and event ports in the next two bands.

    Incarnation 0 means that the cluster has not assigned one yet.
    """
    client, peer, events = (f"tcp://{host}:{port + band * PORT_BAND}" for band in range(3))
    return NodeRecord(name, incarnation, client, peer, events)


def load(paths: Paths) -> ClusterState | None:
    """Read the state; None if there is no cluster in this folder.

    If the file is missing or damaged, the state is rebuilt from other files and running nodes. If
    the folder is a copy, a running cluster of the original folder is ignored.

    Raises:
        BadConfiguration: the file can't be rebuilt, or has an unknown format.
        OtherCluster: the user has named the cluster.yaml of another cluster.
    """
    state = _read(paths)
    if state is not None:
        require_own_file(paths, state)
    return state


def load_if_intact(paths: Paths) -> ClusterState | None:
    """Read the state for a wipe, which also deletes a damaged state."""
    try:
        return load(paths)
    except DamagedState:
        return None


def _read(paths: Paths) -> ClusterState | None:
    try:
        state = msgspec.json.decode(paths.cluster_json.read_bytes(), type=ClusterState)
    except FileNotFoundError:
        return _rebuilt(paths)
    except PermissionError as error:
        raise access_denied(paths.cluster_json) from error
    except OSError as error:
        raise BadConfiguration(f"{paths.cluster_json}: {error.strerror}") from error
    except msgspec.DecodeError as error:
        if (rebuilt := _rebuilt(paths)) is not None:
            return rebuilt
        raise DamagedState(
            f"{paths.cluster_json} is damaged: {error}",
            hint=f"restore a copy of it, or delete the data:  {PROGRAM} up --wipe",
        ) from error
    if state.format != FORMAT:
        raise DamagedState(
            f"{paths.cluster_json} has format {state.format}; this version supports {FORMAT}"
        )
    supervisor = state.supervisor
    if supervisor is not None and is_alive(supervisor):
        settle_move(supervisor.pid, paths.run, paths.supervisor_socket)
        if not belongs_to(supervisor.pid, paths.run):
            state.run_id, state.supervisor = "", None
    return state


def _rebuilt(paths: Paths) -> ClusterState | None:
    from .rebuild import rebuild  # noqa: PLC0415 - rarely needed

    fields = rebuild(paths)
    return None if fields is None else msgspec.convert(fields, ClusterState)


def unreachable_data_hint() -> str:
    """Return the hint for a running cluster whose deleted state can't be rebuilt."""
    return (
        "its nodes do not answer; with `authentication`, your credential was in that folder\n"
        "to save the keys, put a copy of the folder back, and repeat the command; otherwise:\n"
        f"{PROGRAM} down && {PROGRAM} up   discards their data, and creates an empty cluster"
    )


def load_existing(paths: Paths) -> ClusterState:
    """Read the state of an existing cluster.

    Raises:
        NoCluster: there is no cluster in this folder.
    """
    state = load(paths)
    if state is None and (run := run_in(paths.run)) is not None and run.deleted:
        raise NoCluster(
            f"the cluster still runs, but {paths.state} was deleted", hint=unreachable_data_hint()
        )
    if state is None or not state.bootstrapped:
        raise NoCluster("there is no cluster here yet", hint=f"{PROGRAM} up   creates a cluster")
    return state


def save(paths: Paths, state: ClusterState) -> None:
    """Replace the state file atomically."""
    data = format_json(state)
    # Padded to whole blocks, because on a full disk a file can be overwritten, but can't grow.
    size = -(-(len(data) + GROWTH_BYTES) // BLOCK_BYTES) * BLOCK_BYTES
    replace_file(paths.cluster_json, data.ljust(size))


def save_if_possible(paths: Paths, state: ClusterState) -> None:
    """Save the state unless the disk is full, for a command whose work is done already."""
    with suppress(DiskFull):
        save(paths, state)


@contextmanager
def locked(
    paths: Paths, verb: str, *, seconds: float | None = None, lock: Path | None = None
) -> Iterator[None]:
    """Hold the lock of the cluster, so that only one command changes it at a time.

    ``seconds`` limits the time to wait for the lock (default: 30). ``lock`` is the file of another
    lock, which protects only a part of the state folder.

    The file names the holder. A waiting command appends newlines, from which the holder learns that
    it must not extend its own waits.

    Raises:
        TryAgain: another command, which the message names, holds the lock.
    """
    lock = lock or paths.lock
    with lock.open("a+b") as file:
        patience = LOCK_SECONDS_MAX if seconds is None else seconds
        deadline = time.monotonic() + patience
        while True:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            except BlockingIOError:
                if time.monotonic() > deadline:
                    file.seek(0)
                    holder = file.read(200).decode("utf-8", "replace").strip()
                    raise TryAgain(f"another command is running here ({holder})") from None
                with suppress(OSError):  # the disk is full
                    os.write(file.fileno(), b"\n")
                time.sleep(0.02)
            except OSError as error:
                raise BadConfiguration(
                    f"{lock} can't be locked: {error.strerror}",
                    hint="name a folder on another file system with --state DIR",
                ) from error
        text = f"pid {os.getpid()}: {verb}".encode()
        with suppress(OSError):  # the disk is full; the lock works without the text
            file.truncate(0)
            os.write(file.fileno(), text)
        token = IS_LOCK_WANTED.set(lambda: os.fstat(file.fileno()).st_size > len(text))
        try:
            yield
        finally:
            IS_LOCK_WANTED.reset(token)


@contextmanager
def update_state(paths: Paths, verb: str) -> Iterator[ClusterState]:
    """Hold the lock and yield the state; save it unless the block raises an exception."""
    load_existing(paths)  # the lock file needs the folder
    with locked(paths, verb):
        state = load_existing(paths)
        yield state
        save_if_possible(paths, state)
