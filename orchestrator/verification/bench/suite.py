"""The default loads, and the cluster that is measured: the running one, or a temporary one."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager

import msgspec

from raftcache.client import Client, Delete
from raftcache.client.client_key import ClientKey
from raftcache.common.text.program import PROGRAM

from ...errors import NoQuorum
from ...hosting.cluster import Cluster
from ...hosting.folder.authentication import owner_key
from ...hosting.folder.paths import Paths
from ...hosting.folder.state import load as load_state
from ...hosting.supervision.supervisor import Supervisor
from ...hosting.temporary import TemporaryCluster
from .cache_workload import cache_bytes
from .loads import CACHES, KEY_PREFIX, Load
from .measure import Times

SUITE = (
    *[Load(clients=clients, mix=mix) for mix in CACHES for clients in (1, 8)],
    Load(clients=1),
    Load(clients=64),
    Load(clients=4, in_flight=256),
    Load(clients=4, in_flight=8, batch=100),
    Load(clients=64, mix="get"),
    Load(clients=64, mix="90/10"),
)
SUITE_TIMES = Times(warm_up=0.5, cluster=3.0, floor=1.5)
PROFILE_TIMES = Times(warm_up=0.5, cluster=8.0, floor=1.5)
_DELETED_AT_ONCE = 500


class Site(msgspec.Struct, frozen=True):
    """The cluster that is measured."""

    endpoint: str
    """The client endpoint of its leader."""
    pids: list[int]
    leader_pid: int
    durability: str
    own: bool
    """Whether the cluster was started for the measurement."""
    key: ClientKey | None
    """The credential that its nodes require, if any."""


@contextmanager
def site(paths: Paths | None) -> Iterator[Site]:
    """Yield the cluster at ``paths`` if it is running, else a temporary one.

    Raises:
        NoQuorum: the cluster has no leader.
    """
    if paths is not None and is_running(paths):
        found = _describe_site(Cluster(paths), own=False)
        try:
            yield found
        finally:
            _clean(found)
        return
    with _temporary_site("") as temporary:
        yield temporary


def is_running(paths: Paths | None) -> bool:
    """Return whether a cluster runs at ``paths``."""
    return paths is not None and load_state(paths) is not None and Supervisor(paths).is_running()


def small_cache_site(value_bytes: int) -> AbstractContextManager[Site]:
    """Start a cluster for the cache workload, which would evict the keys of a running one."""
    return _temporary_site(f"cache: {{max_bytes: {cache_bytes(value_bytes)}B}}\n")


@contextmanager
def _temporary_site(settings: str) -> Iterator[Site]:
    with TemporaryCluster(prefix="raftcache-bench-", shape=settings) as temporary:
        temporary.up()
        yield _describe_site(temporary.cluster, own=True)


def _describe_site(cluster: Cluster, *, own: bool) -> Site:
    view = cluster.status()
    leader = next((node for node in view.nodes if node.name == view.leader), None)
    if leader is None or leader.status is None or leader.pid is None:
        raise NoQuorum("there is no leader, so nothing can be measured", hint=f"{PROGRAM} status")
    pids = [node.pid for node in view.nodes if node.pid is not None]
    key = owner_key(cluster.paths, cluster.state)
    return Site(leader.client, pids, leader.pid, leader.reported.durability, own, key)


def _clean(measured: Site) -> None:
    """Delete the keys that were written."""
    key_file = "" if measured.key is None else measured.key.path
    with Client(measured.endpoint, timeout=30, exactly_once=False, key=key_file) as client:
        keys = list(client.keys(KEY_PREFIX))
        for start in range(0, len(keys), _DELETED_AT_ONCE):
            client.batch([Delete(key) for key in keys[start : start + _DELETED_AT_ONCE]])
