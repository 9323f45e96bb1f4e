"""Measures a large transaction on a new cluster with the shipped limits and two gateways."""

import re
import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
import psutil

from orchestrator.hosting.config import FILE_NAME
from orchestrator.hosting.temporary import TemporaryCluster
from orchestrator.verification.chaos.jobs.gateways import Gateways
from orchestrator.verification.chaos.load.redis_connection import RedisConnection
from raftcache.client import Client

from ..peers.cluster import JOB_DATABASE, redis_port
from ..peers.system import ROOT, listening_processes
from .other_clients import TIMEOUT_SECONDS, OtherClients
from .transactions import Transaction

HEADER: Final = (
    "| transaction | duration | longest wait | in processor time | node | gateway | Lua |\n"
    "| --- | ---: | ---: | ---: | ---: | ---: | ---: |"
)


class Measurement(NamedTuple):
    """A table row with the columns of :data:`HEADER`. Any error or election counts as a failure."""

    cells: list[str]
    errors: list[str]
    elections: int


def measure_transaction(transaction: Transaction) -> Measurement:
    """Execute a transaction at the first gateway, while other clients use the cluster."""
    with _shipped_cluster() as (endpoints, addresses), ExitStack() as stack:
        nodes, gateways = [*map(_process_at, endpoints)], [*map(_process_at, addresses)]
        connection = RedisConnection(addresses[0], TIMEOUT_SECONDS, JOB_DATABASE)
        stack.enter_context(closing(connection)).send(("PING",), *transaction.preparation)
        earlier_elections = _elections(endpoints)
        with OtherClients([*nodes, *gateways]) as others:
            others.add_native(endpoints)
            others.add_subscriber(addresses[1], transaction.messages)
            for address in addresses:
                others.add_redis(address)
            began = time.perf_counter()
            others.record_error(lambda: connection.send(*transaction.commands))
            seconds = time.perf_counter() - began
        times = seconds, max(others.waits), max(others.busy_seconds)
        peaks = map(_peak_mib, (nodes, gateways, gateways[0].children(recursive=True)))
        cells = [*(f"{each:.2f} s" for each in times), *(f"{each} MiB" for each in peaks)]
        return Measurement(cells, others.errors, _elections(endpoints) - earlier_elections)


@contextmanager
def _shipped_cluster() -> Iterator[tuple[list[str], list[str]]]:
    """Yield the endpoints of the nodes, and the addresses of the gateways."""
    shipped = msgspec.yaml.decode((ROOT / FILE_NAME).read_bytes())
    with TemporaryCluster() as site:
        file = site.folder / FILE_NAME
        settings = msgspec.yaml.decode(file.read_bytes())
        for section in ("limits", "cache", "storage"):
            settings[section] = shipped[section] | settings.get(section, {})
        file.write_bytes(msgspec.yaml.encode(settings))
        site.up()
        first = f"127.0.0.1:{redis_port(site)}"
        with closing(Gateways(site.endpoints, site.cluster.paths.logs, ["second"])) as second:
            second.start()
            yield [*site.endpoints.values()], [first, *second.addresses.values()]


def _process_at(address: str) -> psutil.Process:
    return listening_processes(int(address.rpartition(":")[2]))[0]


def _elections(endpoints: list[str]) -> int:
    with Client(endpoints, timeout=TIMEOUT_SECONDS) as client:
        return sum(client.status(endpoint)["metrics"]["elections"] for endpoint in endpoints)


def _peak_mib(processes: Iterable[psutil.Process]) -> int:
    """Return the most resident memory that one of these processes has had."""
    peaks_kib = [0]
    for process in processes:
        with suppress(OSError):
            status = Path(f"/proc/{process.pid}/status").read_text(encoding="utf-8")
            peaks_kib += map(int, re.findall(r"VmHWM:\s+(\d+)", status))
    return max(peaks_kib) // 1_024
