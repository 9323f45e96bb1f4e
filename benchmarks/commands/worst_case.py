"""Sends the most expensive requests to three nodes, and counts the elections. There must be none.

    benchmarks/run worst_case [--size 10000] [--only TEXT] [--cache STATE...]

Each operation is sent with its worst arguments: alone, and repeated in batches, transactions and
groups. Another process keeps a processor busy meanwhile.

Then Redis transactions and scripts run at each of their limits, beside other clients at two
gateways. ``--only Redis`` runs only this part, and ``--only request`` only the first part. The
table has the longest wait of these clients, the most processor time of one server during a wait,
and the peak memory of the largest process of each kind. A lower --size shrinks the transactions in
proportion.

``--cache`` repeats everything in each of these states: ``empty``, a full cache of 256 MiB with an
eviction policy (``volatile-lru``, ``allkeys-lru``, ``volatile-lfu``, ``allkeys-lfu``, ``none``), or
a full job database of that size (``jobs``). ``all`` stands for all of them. The last table has the
longest turn of any node in each state, in processor time. Turns below 20 ms count as 0.

The exit code is 1 after an election, or after an error of a client. A refusal for lack of memory is
no error if nothing may be evicted.
"""

import argparse
import multiprocessing
import sys
import time
from collections.abc import Mapping
from contextlib import closing
from typing import Final

from benchmarks.options import UsageError
from benchmarks.worst_requests import Case, Measurement, worst_cases
from benchmarks.worst_requests.cache_states import (
    CASE_PREFIX,
    EMPTY,
    STATES,
    CacheState,
    shipped_cluster,
    under_prefix,
)
from benchmarks.worst_requests.nodes import Nodes
from benchmarks.worst_requests.transaction_runs import HEADER, measure_transaction
from benchmarks.worst_requests.transactions import Transaction, large_transactions
from raftcache.limits import GROUP_OPS_MAX

SLOWEST_SHOWN: Final = 10
SUMMARY_HEADER: Final = (
    "| cache | cases | elections | errors | longest turn | during |\n"
    "| --- | ---: | ---: | ---: | ---: | --- |"
)


def keep_busy() -> None:
    """Use a processor as long as the benchmark runs."""
    parent = multiprocessing.parent_process()
    while parent is not None and parent.is_alive():
        sum(range(1_000_000))


def measure(nodes: Nodes, cache: CacheState, case: Case) -> Measurement:
    """Send a case to a cache in its state, and remove the keys of the case."""
    cache.add_small_keys()
    elections = nodes.elections()
    request = under_prefix(case.prepare(lambda fields: nodes.send(under_prefix(fields))))
    cache.add_ballast()
    began = time.perf_counter()
    nodes.ask(request)
    seconds = time.perf_counter() - began
    if case.op == "redis_transaction":
        nodes.send({"op": case.op, "step": "abort"})
    cache.remove_ballast()
    nodes.send({"op": "delete_range", "prefix": CASE_PREFIX})
    return Measurement(seconds, nodes.take_longest_turn_ms(), nodes.elections() - elections)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument("--size", type=int, default=GROUP_OPS_MAX, help="operations in a request")
    parser.add_argument("--only", default="", help="only requests with this text in their title")
    parser.add_argument(
        "--cache",
        nargs="+",
        choices=[*STATES, "all"],
        default=[EMPTY],
        metavar="STATE",
        help="the states of the cache",
    )


def main(given: argparse.Namespace) -> None:
    """Measure, and print the results."""
    if not 1 < given.size <= GROUP_OPS_MAX:
        raise UsageError(f"--size must be from 2 to {GROUP_OPS_MAX}")
    share = given.size / GROUP_OPS_MAX
    cases = {f"{case.op}: {case.title}": case for case in worst_cases(given.size)}
    cases = {title: case for title, case in cases.items() if given.only in f"request {title}"}
    titles = [title for title in large_transactions(share) if given.only in f"Redis {title}"]
    if not cases and not titles:
        raise UsageError(f"no title contains {given.only!r}")
    results: dict[str, dict[str, Measurement]] = {}
    for state in STATES if "all" in given.cache else given.cache:
        print(f"cache: {state}", flush=True)
        results[state] = report_requests(cases, state, share) if cases else {}
        if titles:
            transactions = large_transactions(share)  # Their commands can be read only once.
            chosen = {title: transactions[title] for title in titles}
            results[state] |= report_transactions(chosen, state, share)
    report_states(results)
    measured = [each for by_title in results.values() for each in by_title.values()]
    print(f"elections: {sum(each.elections for each in measured)}")
    sys.exit(any(each.elections or each.errors for each in measured))


def report_states(results: Mapping[str, Mapping[str, Measurement]]) -> None:
    """Print a row for each state of the cache."""
    print(SUMMARY_HEADER)
    for state, by_title in results.items():
        elections = sum(each.elections for each in by_title.values())
        errors = sum(len(each.errors) for each in by_title.values())
        turn_ms, title = max((each.turn_ms, title) for title, each in by_title.items())
        counts = f"{len(by_title)} | {elections} | {errors}"
        print(f"| {state} | {counts} | {turn_ms:.0f} ms | {title} |")


def report_transactions(
    transactions: Mapping[str, Transaction], state: str, share: float
) -> dict[str, Measurement]:
    """Print a row for each transaction, and return the measurements."""
    results = {}
    errors: list[str] = []
    print(HEADER)
    for title, transaction in transactions.items():
        results[title], cells = measure_transaction(transaction, state, share)
        print(f"| {title} | {' | '.join(cells)} |", flush=True)
        errors += [f"error during {title}: {error}" for error in results[title].errors]
        if results[title].elections:
            print(f"election during {title}", flush=True)
    print(*dict.fromkeys(errors), f"errors: {len(errors)}", sep="\n")
    return results


def report_requests(cases: Mapping[str, Case], state: str, share: float) -> dict[str, Measurement]:
    """Print the requests with the longest turns, and return the measurements."""
    results = {}
    with shipped_cluster(state) as site, closing(Nodes(site)) as nodes:
        cache = CacheState(state, nodes, share)
        busy = multiprocessing.get_context("spawn").Process(target=keep_busy, daemon=True)
        busy.start()
        for title, case in cases.items():
            results[title] = measure(nodes, cache, case)
            if results[title].elections:
                print(f"election during {title}", flush=True)
        busy.kill()
        longest_ms = max(status["longest_turn_ms"] for status in nodes.statuses())
    print("    reply  longest turn")
    for title in sorted(results, key=lambda title: -results[title].turn_ms)[:SLOWEST_SHOWN]:
        measured = results[title]
        print(f"{measured.seconds * 1_000:6.0f} ms {measured.turn_ms:10.0f} ms  {title}")
    print(f"requests: {len(results)}\nlongest iteration: {longest_ms:.0f} ms", flush=True)
    return results
