"""Pushes elements to the job database, takes them with blocking pops, and accounts for all."""

import time
from contextlib import closing, suppress
from random import Random

from orchestrator.verification.chaos.jobs.gateways import GATEWAYS, Gateways
from orchestrator.verification.chaos.jobs.job_clients import (
    LISTS,
    SORTED,
    JobClient,
    receive,
    send_recorded,
    value_of,
)
from orchestrator.verification.chaos.jobs.queue_load import JOB_BYTES_MAX, draw_job_bytes
from orchestrator.verification.chaos.load.redis_connection import RedisConnection
from orchestrator.verification.chaos.scenario import JOB_DATABASE
from orchestrator.verification.checker.redis_jobs import (
    Delivery,
    JobHistory,
    Sent,
    check_redis_jobs,
    missing_elements,
)
from raftcache.errors import OutcomeUnknown

from .clients import PAUSE_SECONDS
from .findings import Findings
from .redis_worker import RedisWorker

BACKLOG_SHARE = 1 / 8
"""Waiting elements can't be evicted, so they take at most about this share of the cache."""
LEAVING_SHARE = 0.2


class Pusher(RedisWorker):
    """Adds elements of random sizes to the lists and the sorted set.

    It skips a key that already has ``backlog`` elements.
    """

    def __init__(
        self, connection: RedisConnection, findings: Findings, history: JobHistory, backlog: int
    ) -> None:
        super().__init__(connection, findings, is_producer=True)
        self._history = history
        self._backlog = backlog
        self._random = Random(self.name)  # noqa: S311 - not a secret
        self._number = 0

    def step(self) -> None:
        """Push one element."""
        self.stopping.wait(PAUSE_SECONDS)
        key = self._random.choice((*LISTS, SORTED))
        if self.connection.send(("ZCARD" if key == SORTED else "LLEN", key)) >= self._backlog:
            return
        self._number += 1
        name = f"{self.name}.{self._number}"
        value = value_of(name, draw_job_bytes(self._random))
        command = ("ZADD", key, self._number, value) if key == SORTED else ("LPUSH", key, value)
        sent = Sent(is_element=True, is_message=False, sent_s=time.monotonic())
        self._history.sent[name] = sent
        send_recorded(self.connection, sent, command)
        self.findings.count("job elements pushed")


class Popper(RedisWorker):
    """A client that sends blocking pops, and sometimes disconnects while it is blocked."""

    def __init__(
        self, connection: RedisConnection, findings: Findings, history: JobHistory, gateway: str
    ) -> None:
        super().__init__(connection, findings)
        self._random = Random(self.name)  # noqa: S311 - not a secret
        self._client = JobClient(self.name, gateway, connection, history, self._random)

    def step(self) -> None:
        """Make one blocking pop."""
        if self._random.random() > LEAVING_SHARE:
            self._client.pop()
            return
        self.findings.count("job pops that the client left")
        with suppress(OutcomeUnknown):  # The gateway closes the connection.
            self._client.pop_and_leave()


class Jobs:
    """One pusher and two poppers at each gateway, and the record of their elements."""

    def __init__(self, gateways: Gateways, findings: Findings, cache_bytes: int) -> None:
        self._gateways = gateways
        self._findings = findings
        self._history = history = JobHistory()
        backlog = 1 + int(cache_bytes * BACKLOG_SHARE / JOB_BYTES_MAX / (len(LISTS) + 1))
        self.pushers = [
            Pusher(gateways.connect(name, JOB_DATABASE), findings, history, backlog)
            for name in GATEWAYS
        ]
        self.poppers = [
            Popper(gateways.connect(name, JOB_DATABASE), findings, history, name)
            for name in GATEWAYS * 2
        ]

    def are_delivered(self) -> bool:
        """Return whether each acknowledged element has been popped."""
        return not missing_elements(self._history)

    def check(self) -> None:
        """Account for each element, after the gateways have requeued unacknowledged pops."""
        history = self._history
        self._findings.count("job elements popped", len(history.deliveries))
        with closing(self._gateways.connect(GATEWAYS[0], JOB_DATABASE)) as connection:
            for command in (*(("LRANGE", key) for key in LISTS), ("ZRANGE", SORTED)):
                values = connection.send((*command, 0, -1))
                history.deliveries += [Delivery(receive(history, value)) for value in values]
        for violation in check_redis_jobs(history):
            self._findings.violation(violation)
