"""Measures a large transaction on a new cluster with the shipped limits and two gateways."""

import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from typing import Final

import psutil

from benchmarks.peers.cluster import JOB_DATABASE, redis_port
from benchmarks.peers.system import listening_processes
from benchmarks.peers.usage import peak_bytes
from orchestrator.hosting.temporary import TemporaryCluster
from orchestrator.verification.chaos.jobs.gateways import Gateways
from orchestrator.verification.chaos.load.redis_connection import RedisConnection

from . import Measurement
from .cache_states import CacheState, shipped_cluster
from .nodes import Nodes
from .other_clients import TIMEOUT_SECONDS, OtherClients
from .transactions import Transaction

HEADER: Final = (
    "| transaction | duration | longest wait | in processor time | longest turn "
    "| node | gateway | Lua |\n"
    "| --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: |"
)


def measure_transaction(
    transaction: Transaction, state: str, share: float
) -> tuple[Measurement, list[str]]:
    """Execute a transaction at the first gateway, while other clients use the cluster.

    Also return the cells of a row below :data:`HEADER`.
    """
    with shipped_cluster(state) as site, _gateways(site) as addresses, ExitStack() as stack:
        endpoints, admin = list(site.endpoints.values()), stack.enter_context(closing(Nodes(site)))
        nodes, gateways = list(map(_process_at, endpoints)), list(map(_process_at, addresses))
        cache = CacheState(state, admin, share)
        cache.add_small_keys()
        connection = RedisConnection(addresses[0], TIMEOUT_SECONDS, JOB_DATABASE)
        stack.enter_context(closing(connection)).send(("PING",), *transaction.preparation)
        cache.add_ballast()
        earlier_elections = admin.elections()
        with OtherClients([*nodes, *gateways], may_refuse=cache.may_refuse) as others:
            others.add_native(endpoints)
            others.add_subscriber(addresses[1])
            for address in addresses:
                others.add_redis(address)
            began = time.perf_counter()
            is_done = others.record_error(lambda: connection.send(*transaction.commands))
            seconds = time.perf_counter() - began
            cache.remove_ballast()
        if others.messages != (expected := transaction.messages if is_done else 0):
            others.errors.append(f"a subscriber got {others.messages} of {expected} messages")
        turn_ms, elections = admin.take_longest_turn_ms(), admin.elections() - earlier_elections
        times = seconds, max(others.waits), max(others.busy_seconds), turn_ms / 1_000
        peaks = map(_peak_mib, (nodes, gateways, gateways[0].children(recursive=True)))
        cells = [*(f"{each:.2f} s" for each in times), *(f"{each} MiB" for each in peaks)]
        return Measurement(seconds, turn_ms, elections, tuple(others.errors)), cells


@contextmanager
def _gateways(site: TemporaryCluster) -> Iterator[list[str]]:
    """Start two gateways, and yield their addresses."""
    first = f"127.0.0.1:{redis_port(site)}"
    with closing(Gateways(site.endpoints, site.cluster.paths.logs, ["second"])) as second:
        second.start()
        yield [first, *second.addresses.values()]


def _process_at(address: str) -> psutil.Process:
    return listening_processes(int(address.rpartition(":")[2]))[0]


def _peak_mib(processes: Iterable[psutil.Process]) -> int:
    """Return the most resident memory that one of these processes has had."""
    peaks = [0]
    for process in processes:
        with suppress(OSError):
            peaks.append(peak_bytes(process.pid))
    return max(peaks) // 2**20
