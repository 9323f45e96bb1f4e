"""Sends the most expensive requests to three nodes, and counts the elections. There must be none.

    benchmarks/run worst_case [--size 10000] [--only TEXT]

Each operation is sent with its worst arguments: alone, and repeated in batches, transactions and
groups. Another process keeps a processor busy meanwhile.

Then Redis transactions and scripts run at each of their limits, beside other clients at two
gateways. ``--only Redis`` runs only this part. The table has the longest wait of these clients, the
most processor time of one server during a wait, and the peak memory of the largest process of each
kind. A lower --size shrinks the transactions in proportion.

The exit code is 1 after an election, or after an error of a client.
"""

import argparse
import multiprocessing
import sys
import time
from collections.abc import Mapping
from typing import Final

import msgspec
import zmq

from raftcache.limits import GROUP_OPS_MAX

from ..options import UsageError
from ..peers.cluster import running_cluster
from ..worst_requests import Case, Fields, worst_cases
from ..worst_requests.transaction_runs import HEADER, measure_transaction
from ..worst_requests.transactions import Transaction, large_transactions

TIMEOUT_MS: Final = 60_000
RETRY_SECONDS: Final = 0.05
SLOWEST_SHOWN: Final = 10


class Nodes:
    """Sends requests as JSON, the slower encoding, to the sockets for administrators."""

    def __init__(
        self, context: zmq.Context[zmq.Socket[bytes]], endpoints: Mapping[str, str]
    ) -> None:
        self._sockets = {name: context.socket(zmq.REQ) for name in endpoints}
        for name, socket in self._sockets.items():
            socket.setsockopt(zmq.RCVTIMEO, 2 * TIMEOUT_MS)
            socket.connect(endpoints[name])
        self._leader = next(iter(endpoints))

    def ask(self, request: Fields, node: str = "") -> Fields:
        """Return the reply of a node, by default the last known leader."""
        socket = self._sockets[node or self._leader]
        socket.send_multipart([msgspec.json.encode({**request, "timeout_ms": TIMEOUT_MS})])
        reply: Fields = msgspec.json.decode(socket.recv())
        self._leader = reply["leader"]["id"] if reply["leader"] else self._leader
        return reply

    def send(self, request: Fields) -> Fields:
        """Return the reply to a request that must succeed, if necessary after an election."""
        for _ in range(100):
            reply = self.ask(request)
            if reply["ok"]:
                return reply
            time.sleep(RETRY_SECONDS)
        sys.exit(f"`{request['op']}` failed: {reply['message']}")

    def statuses(self) -> list[Fields]:
        """Return the status of each node."""
        return [self.ask({"op": "status"}, name) for name in self._sockets]

    def elections(self) -> int:
        """Return how many elections the nodes have started."""
        return sum(status["metrics"]["elections"] for status in self.statuses())


def keep_busy() -> None:
    """Use a processor as long as the benchmark runs."""
    parent = multiprocessing.parent_process()
    while parent is not None and parent.is_alive():
        sum(range(1_000_000))


def measure(nodes: Nodes, case: Case) -> float:
    """Return the seconds until the reply to a case, and empty the cache."""
    request = case.prepare(nodes.send)
    began = time.perf_counter()
    nodes.ask(request)
    seconds = time.perf_counter() - began
    nodes.send({"op": "delete_range", "prefix": ""})
    return seconds


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("--size", type=int, default=GROUP_OPS_MAX, help="operations in a request")
    parser.add_argument("--only", default="", help="only requests with this text in their title")


def main(given: argparse.Namespace) -> None:
    """Measure, and print the results."""
    if not 1 < given.size <= GROUP_OPS_MAX:
        raise UsageError(f"--size must be from 2 to {GROUP_OPS_MAX}")
    cases = {f"{case.op}: {case.title}": case for case in worst_cases(given.size)}
    cases = {title: case for title, case in cases.items() if given.only in title}
    transactions = {
        title: transaction
        for title, transaction in large_transactions(given.size / GROUP_OPS_MAX).items()
        if given.only in f"Redis {title}"
    }
    elections = report_requests(cases) if cases else 0
    errors, more_elections = report_transactions(transactions) if transactions else (0, 0)
    print(f"elections: {elections + more_elections}")
    sys.exit(elections + more_elections + errors > 0)


def report_transactions(transactions: Mapping[str, Transaction]) -> tuple[int, int]:
    """Print a row for each transaction, and return the numbers of errors and elections."""
    errors: list[str] = []
    elections = 0
    print(HEADER)
    for title, transaction in transactions.items():
        measured = measure_transaction(transaction)
        print(f"| {title} | {' | '.join(measured.cells)} |", flush=True)
        errors += [f"error during {title}: {error}" for error in measured.errors]
        elections += measured.elections
        if measured.elections:
            print(f"election during {title}", flush=True)
    print(*dict.fromkeys(errors), f"errors: {len(errors)}", sep="\n")
    return len(errors), elections


def report_requests(cases: Mapping[str, Case]) -> int:
    """Print the slowest requests, and return the number of elections."""
    seconds = {}
    with running_cluster() as temporary, zmq.Context() as context:
        paths = temporary.cluster.paths
        nodes = Nodes(context, {name: paths.admin_endpoint(name) for name in temporary.endpoints})
        nodes.send({"op": "mark", "key": "0"})  # It waits for the newest version of commands.
        first = elections = nodes.elections()
        busy = multiprocessing.get_context("spawn").Process(target=keep_busy, daemon=True)
        busy.start()
        for title, case in cases.items():
            seconds[title] = measure(nodes, case)
            before, elections = elections, nodes.elections()
            if elections > before:
                print(f"election during {title}", flush=True)
        busy.kill()
        longest_ms = max(status["longest_turn_ms"] for status in nodes.statuses())
        context.destroy(linger=0)
    for title in sorted(seconds, key=seconds.__getitem__, reverse=True)[:SLOWEST_SHOWN]:
        print(f"{seconds[title] * 1_000:6.0f} ms  {title}")
    print(f"requests: {len(seconds)}\nlongest iteration: {longest_ms:.0f} ms")
    return elections - first
