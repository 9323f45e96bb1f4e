"""The part of a run that concerns gateways: their start, their load, and the final checks."""

from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack
from functools import partial
from random import Random
from typing import Final

from ..nemesis.injector import FaultInjector
from ..profile import CALM
from ..workload.clients import Workload
from .aims import Aims
from .cache_clients import CacheClient
from .client_socket import NEVER
from .event_loop import SimulatedLoop
from .gateway import GatewayProcess, SimulatedGateway
from .job_clients import MODELS, JobLog, Worker, key_of, produce
from .job_verdict import JobVerdict
from .observer import Observer
from .order_verdict import check_order
from .redis_client import RedisClient
from .replacements import replaced

TIMEOUTS_SECONDS: Final = (600, 600, 600, 5, 1.5)
"""The timeouts of clients. The manual recommends the first, and libraries have the others."""
DRAIN_MS: Final = 120_000
"""After the faults, pauses and half-open connections end, sessions expire, and jobs run."""
DRAIN_EVENTS_FACTOR: Final = 10
"""A drain that takes so many times as many events as the faults goes round in circles."""
CALM_MS: Final = 3_000
"""How long the queues must stay empty. A worker may still have a job, or a push be under way."""
STOP_MS: Final = 10_000
STEP_MS: Final = 100


class GatewayRun:
    """Starts the gateways of a profile and their clients. ``cleanup`` undoes all replacements."""

    def __init__(self, workload: Workload, faults: FaultInjector, cleanup: ExitStack) -> None:
        self._cluster = cluster = workload.cluster
        self._workload = workload
        self._random = Random(f"{cluster.seed}/gateways/clients")
        self._gateways = faults.gateways
        cleanup.enter_context(replaced(cluster, self._processes))
        self._loop = SimulatedLoop(cluster.scheduler, self._fork_random())
        """The loop of all clients."""
        cleanup.callback(self._dispose)
        aims = Aims(faults)
        for number in range(1, cluster.profile.gateways + 1):
            self._gateways.append(SimulatedGateway(cluster, f"g{number}", aims.on_moment))
        self._observer = Observer(cluster, self._gateways)
        self._log = JobLog()
        self._are_workers_running = True
        self._senders = [self._loop.start(self._send(step)) for step in self._new_senders()]
        self._workers = [
            self._loop.start(self._work(model, number))
            for number, model in enumerate(cluster.profile.workers)
        ]

    def heal(self) -> None:
        """Restore the network between the gateways and the nodes."""
        for gateway in self._gateways:
            for route in (gateway.to_nodes, gateway.from_nodes):
                route.cuts = route.lag_us = 0

    def finish(self) -> None:
        """Let the workers drain the queues, stop the gateways, and judge the writes and the jobs.

        Raises:
            AssertionError: a check failed.
        """
        self._log.is_draining = True
        self._await_calm()
        client = RedisClient(self._loop, self._gateways[0], 0, TIMEOUTS_SECONDS[0])
        reader = CacheClient("final", client, self._workload.history, self._random)
        self._wait_until(self._loop.start(reader.read_all()).done, "a gateway answers reads")
        for gateway in self._gateways:
            gateway.restarts = False
            gateway.process.stop()
        self._are_workers_running = False
        loops = [process.loop for process in self._processes()]
        self._wait_until(lambda: not any(loop.is_alive for loop in loops), "a gateway stops")
        # A worker may still wait on a half-open connection.
        self._cluster.run_until(
            lambda: all(each.done() for each in self._workers), within_ms=DRAIN_MS
        )
        failures = [error for loop in loops for error in loop.unretrieved_errors()]
        assert not failures, f"no task of a gateway fails unnoticed: {failures[0]!r}"
        for process in self._processes():
            check_order(process, self._cluster.checks.model)
        record = self._cluster.record
        record.counts["jobs"] = len(self._log.jobs)
        errors = JobVerdict(self._log, self._observer, self._processes(), record).errors()
        assert not errors, "\n".join(errors)

    def _new_senders(self) -> Iterator[Callable[[], Awaitable[None]]]:
        """Yield the step of each cache client, and of one producer for each queue."""
        profile = self._cluster.profile
        for number in range(profile.cache_clients):
            client = self._connector(number, 0)()
            yield CacheClient(
                f"r{number}", client, self._workload.history, self._fork_random()
            ).step
        for number, queue in enumerate(dict.fromkeys(profile.workers)):
            client = self._connector(number, profile.database_of_jobs)()
            yield partial(produce, client, queue, self._log, self._fork_random())

    async def _send(self, step: Callable[[], Awaitable[None]]) -> None:
        while self._workload.running:
            await step()

    async def _work(self, model: str, number: int) -> None:
        connect = self._connector(number, self._cluster.profile.database_of_jobs)
        worker = Worker(f"w{number}", connect, self._log, self._fork_random())
        while self._are_workers_running:
            await MODELS[model](worker)

    def _connector(self, number: int, database: int) -> Callable[[], RedisClient]:
        """Return what makes the connections of a client. All of them lead to one gateway."""
        gateway = self._gateways[number % len(self._gateways)]
        timeout_seconds = self._random.choice(TIMEOUTS_SECONDS)
        return partial(RedisClient, self._loop, gateway, database, timeout_seconds)

    def _fork_random(self) -> Random:
        return Random(self._random.random())

    def _processes(self) -> list[GatewayProcess]:
        return [process for gateway in self._gateways for process in gateway.processes]

    def _await_calm(self) -> None:
        """Wait until nothing has been left to do for a while."""
        scheduler, record = self._cluster.scheduler, self._cluster.record
        events_max = DRAIN_EVENTS_FACTOR * max(record.events, CALM.events)
        calm_ms, end_ms = scheduler.now_ms, scheduler.now_ms + DRAIN_MS
        while scheduler.now_ms < calm_ms + CALM_MS:
            self._cluster.run_ms(STEP_MS)
            if unfinished := self._unfinished():
                calm_ms = scheduler.now_ms
                is_in_time = calm_ms < end_ms and record.events < events_max
                assert is_in_time, f"after the faults, {unfinished}"

    def _unfinished(self) -> str:
        """Return a promise that is not fulfilled yet; "": there is none."""
        queues = [key_of(model, self._cluster.profile) for model in MODELS]
        promises = {
            "every gateway serves": all(each.process.is_serving for each in self._gateways),
            "every command is answered": all(task.done() for task in self._senders),
            "the backlog drains": not any(map(self._observer.stored, queues)),
            "no pop stays unacknowledged": all(
                pop.end_us < NEVER for pop in self._observer.pops.values()
            ),
        }
        return next((promise for promise, is_kept in promises.items() if not is_kept), "")

    def _wait_until(self, condition: Callable[[], bool], promise: str) -> None:
        end_ms = self._cluster.scheduler.now_ms + STOP_MS
        while not condition():
            assert self._cluster.scheduler.now_ms < end_ms, f"after the faults, {promise}"
            self._cluster.run_ms(STEP_MS)

    def _dispose(self) -> None:
        for loop in (self._loop, *(process.loop for process in self._processes())):
            loop.dispose()
