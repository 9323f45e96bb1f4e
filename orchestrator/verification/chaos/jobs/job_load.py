"""Runs the ``load.redis_jobs`` workload on two gateways, and accounts for all that it sends."""

import math
import random
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final, TypeAlias

import msgspec

from raftcache.client.requests.sessions import TTL_S
from raftcache.errors import RequestError

from ...checker.consumer_group import check_consumer_group
from ...checker.large_transactions import check_large_transactions
from ...checker.redis_jobs import (
    Delivery,
    Interruption,
    JobHistory,
    check_redis_jobs,
    missing_elements,
)
from ..injection.record import Fault
from ..load.redis_connection import RedisConnection, Words
from ..scenario import JOB_DATABASE, RULE_FAULTS, Load
from .consumer_group import ConsumerGroup
from .gateways import ANSWER_S, GATEWAYS, Gateways
from .job_clients import DONE, LISTS, SORTED, JobClient, receive
from .large_transactions import LargeTransactions

LOST_S: Final = 60.0
"""Missing elements count as lost after this long without any delivery."""
_REPLY_S: Final = 3_600.0
"""A very long timeout, because a client that gave up could not tell if its reply was sent."""
_POLL_S: Final = 0.1
_Step: TypeAlias = Callable[[JobClient], None]
_TAKING: Final = (
    *[JobClient.pop] * 2,
    *[JobClient.pop_and_work] * 3,
    JobClient.pop_and_leave,
    JobClient.move,
)
_ERRORS: Final[Mapping[str, tuple[str, ...]]] = {
    **dict.fromkeys(("fill", "move"), ("OOM", "UNCERTAIN", "UNAVAILABLE the script")),
    **dict.fromkeys(("transact", "produce"), ("OOM", "UNCERTAIN")),
}
"""The allowed error replies per step.

Unlisted steps allow only ``UNCERTAIN``. On a busy host, a script may time out although the cluster
answers.
"""


class JobVerdict(msgspec.Struct, frozen=True):
    """The result of the check."""

    elements: int = 0
    messages: int = 0
    violations: tuple[str, ...] = ()
    doubts: tuple[str, ...] = ()
    transactions: int = 0
    stream_entries: int = 0


class JobLoad:
    """Runs a scenario's Redis job workload, if any, from :meth:`start` to :meth:`stop`."""

    def __init__(self, load: Load, endpoints: Mapping[str, str], *, seed: int, logs: Path) -> None:
        self._load = load
        self._seed = seed
        self._clients: list[tuple[_Step, JobClient, Future[None]]] = []
        self._cleanup = ExitStack()
        self.gateways = Gateways(endpoints, logs)
        self.history = JobHistory()
        self._transactions = LargeTransactions()
        self._group = ConsumerGroup()

    def start(self) -> None:
        """Start gateways, subscribers and producers. Start consumers once the cache is full."""
        if not self._load.redis_jobs_bytes:
            return
        self.gateways.start()
        with self._connect() as connection, suppress(RequestError):
            # These keys would not fit into the full cache.
            self._group.create(connection)
            self._transactions.write(connection)
        self._start_clients(JobClient.subscribe, JobClient.publish, JobClient.fill)
        _await_with_progress(self._was_full, self._count_added, ANSWER_S)
        self._start_clients(*_TAKING, self.transact, self.produce, self.consume)

    def transact(self, client: JobClient) -> None:
        """Let a client run a large transaction."""
        self._transactions.observe_and_write(client.connection, client.stop)

    def produce(self, client: JobClient) -> None:
        """Let a client add entries to the stream."""
        self._group.add(client.connection)

    def consume(self, client: JobClient) -> None:
        """Let a client work in the consumer group."""
        self._group.consume(client.connection, client.chance)

    def stop(self) -> None:
        """Stop the clients and the gateways. Repeated calls are harmless."""
        for _, client, _ in self._clients:
            client.stop.set()
        self.gateways.close()
        self._cleanup.close()

    def end(self, faults: Sequence[Fault]) -> JobVerdict:
        """Stop the producers, wait until everything is delivered, and check the history."""
        if not self._clients:
            return JobVerdict()
        history = self.history
        history.interruptions = list(_interruptions(faults))
        try:
            self._finish()
        except (RequestError, TimeoutError, subprocess.TimeoutExpired) as error:
            violations = self.gateways.stop() or [f"the load could not be ended: {error}"]
        else:
            violations = [*self.gateways.stop(), *check_redis_jobs(history)]
            violations += check_large_transactions(self._transactions.history)
            violations += check_consumer_group(self._group.history)
        violations += sorted(set(self._unexpected_errors()))
        return JobVerdict(
            len({delivery.name for delivery in history.deliveries}),
            len({name for subscription in history.subscriptions for name in subscription.names}),
            tuple(f"Redis jobs: {violation}" for violation in violations),
            () if self._was_full() else ("the elements did not fill the cache",),
            len(self._transactions.history.sent),
            self._group.history.count_delivered(),
        )

    def _start_clients(self, *steps: _Step) -> None:
        """Start a client for each step at each gateway."""
        threads = ThreadPoolExecutor(len(steps) * len(GATEWAYS), "Redis jobs")
        self._cleanup.enter_context(threads)
        for gateway in GATEWAYS:
            for step in steps:
                name = f"{step.__name__}{len(self._clients)}"
                connection = self.gateways.connect(gateway, JOB_DATABASE, _REPLY_S)
                chance = random.Random(f"{self._seed}: {name}")
                client = JobClient(name, gateway, connection, self.history, chance)
                self._clients.append((step, client, threads.submit(client.repeat, step)))

    def _was_full(self) -> bool:
        return any(client.has_filled.is_set() for client in self._doing(JobClient.fill))

    def _count_added(self) -> int:
        sent = list(self.history.sent.values())
        return sum(item.is_element and item.outcome == "accepted" for item in sent)

    def _doing(self, *steps: _Step) -> list[JobClient]:
        return [client for step, client, _ in self._clients if step in steps]

    def _stop_clients(self, *steps: _Step) -> None:
        """Stop these clients, and wait until each has its last reply."""
        for client in self._doing(*steps):
            client.stop.set()
        for step, _, running in self._clients:
            if step in steps:
                try:
                    running.result(ANSWER_S)
                except TimeoutError:
                    raise TimeoutError(f"`{step.__name__}` gets no reply") from None

    def _finish(self) -> None:
        """Drain the queues. Stopping the gateways requeues any pops left unacknowledged."""
        history = self.history
        self._stop_clients(JobClient.fill, JobClient.move, self.transact, self.produce)
        history.deliveries += [
            Delivery(name.decode()) for name in self._ask(("LRANGE", DONE, 0, -1))
        ]
        self._await_messages()
        self._stop_clients(JobClient.publish)
        missing = partial(missing_elements, history)
        _await_with_progress(lambda: not missing(), missing, LOST_S)
        self._stop_clients(*_TAKING, self.consume)
        for client in self._doing(JobClient.subscribe):
            client.stop.set()
        for name in GATEWAYS:
            self.gateways.terminate(name, ANSWER_S)
        self._stop_clients(JobClient.subscribe)
        self.gateways.restore(GATEWAYS[0])
        for command in (*(("LRANGE", key) for key in LISTS), ("ZRANGE", SORTED)):
            values = self._ask((*command, 0, -1))
            history.deliveries += [Delivery(receive(history, value)) for value in values]
        with self._connect() as connection:
            self._transactions.observe(connection)
            self._group.drain(connection)

    def _await_messages(self) -> None:
        """Wait until each subscriber has received a message that was sent after this call."""
        before = {"", *self.history.sent}
        subscribers = self._doing(JobClient.subscribe)

        def have_new_messages() -> bool:
            return before.isdisjoint(client.last_message for client in subscribers)

        if not _await_with_progress(have_new_messages, lambda: None, ANSWER_S):
            raise TimeoutError("a subscriber gets no more messages")

    def _connect(self) -> closing[RedisConnection]:
        return closing(self.gateways.connect(GATEWAYS[0], JOB_DATABASE))

    def _ask(self, command: Words) -> Any:
        """Return the reply of the first gateway, which may still be starting."""
        deadline = time.monotonic() + ANSWER_S
        with self._connect() as connection:
            while time.monotonic() < deadline:
                with suppress(RequestError):
                    return connection.send(command)
                time.sleep(_POLL_S)
            return connection.send(command)

    def _unexpected_errors(self) -> Iterator[str]:
        for step, client, _ in self._clients:
            for error in list(client.connection.errors):
                if not error.startswith(_ERRORS.get(step.__name__, ("UNCERTAIN",))):
                    yield f"`{step.__name__}` got the error {error}"


def _await_with_progress(
    condition: Callable[[], bool], progress: Callable[[], object], seconds: float
) -> bool:
    """Wait for a condition. Return False if ``progress`` stays unchanged for ``seconds``."""
    last = progress()
    deadline = time.monotonic() + seconds
    while not (holds := condition()) and time.monotonic() < deadline:
        time.sleep(_POLL_S)
        if (now := progress()) != last:
            last = now
            deadline = time.monotonic() + seconds
    return holds


def _interruptions(faults: Sequence[Fault]) -> Iterator[Interruption]:
    """Yield the gateway faults, and the other faults that may have ended a gateway's session."""
    for fault in faults:
        begin_s = fault.at_ms / 1_000
        end_s = math.inf if fault.undone_ms is None else fault.undone_ms / 1_000
        is_long = fault.action in RULE_FAULTS and end_s - begin_s > TTL_S / 2
        for gateway in GATEWAYS:
            if is_long or gateway in fault.targets:
                yield Interruption(gateway, begin_s, end_s)
