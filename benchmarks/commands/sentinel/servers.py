"""Starts this cache or Redis with Sentinel, behind one interface for faults."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from typing import NamedTuple, TypeAlias

from benchmarks.peers.cluster import JOB_DATABASE, JOB_SETTINGS, redis_port, running_cluster
from benchmarks.peers.redis import HOST
from benchmarks.peers.sentinel import RedisWithSentinel


class Fault(NamedTuple):
    """A fault of the leader or primary."""

    begin: Callable[[], object]
    end: Callable[[], object]


class Servers(NamedTuple):
    """A system that is running."""

    port: Callable[[], int]
    """Returns the port to which clients write now."""
    kill: Fault
    cut: Fault
    broker_url: str
    bypass_ports: tuple[int, ...] = ()
    """The ports with which a Celery process still reaches the primary during a network
    partition."""


Start: TypeAlias = Callable[[], AbstractContextManager[Servers]]


def systems_to_compare(down_after: float) -> dict[str, Start]:
    """Return the function that starts each system, by the name of the system."""
    return {
        "Raft Cache": raft_cache,
        "Redis with Sentinel": partial(redis_with_sentinel, down_after),
    }


@contextmanager
def raft_cache() -> Iterator[Servers]:
    """Run three nodes and a Redis gateway."""
    with running_cluster(shape=JOB_SETTINGS) as site:
        cluster = site.cluster
        port = redis_port(site)
        yield Servers(
            port=lambda: port,
            kill=Fault(partial(cluster.kill, "leader", wait=False), cluster.start),
            cut=Fault(partial(cluster.isolate, "leader", wait=False), cluster.heal),
            broker_url=f"redis://{HOST}:{port}/{JOB_DATABASE}",
        )


@contextmanager
def redis_with_sentinel(down_after: float, replicas: int = 0) -> Iterator[Servers]:
    """Run three Redis servers and three Sentinels.

    The primary accepts writes only while at least ``replicas`` replicas are up to date.
    """
    with RedisWithSentinel(down_after, replicas) as system:
        urls = [f"sentinel://{HOST}:{port}/{JOB_DATABASE}" for port in system.sentinel_ports]
        yield Servers(
            port=system.primary_port,
            kill=Fault(system.kill, lambda: None),
            cut=Fault(system.cut, system.heal),
            broker_url=";".join(urls),
            bypass_ports=system.relay_and_primary_ports,
        )
