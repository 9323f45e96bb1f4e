"""Clients that use the memory reserves of locks and workers, while the cache's limit changes."""

from random import Random
from typing import Final

import msgspec

from ...generator import Fields, Request
from ..profile import JOB_DATABASE_PREFIX
from ..world.calls import SimulatedCall
from .clients import SimulatedClient, Workload

KEYS: Final = 16
VALUE_BYTES: Final = (1, 200, 600)
LIMIT_LASTS_US: Final = (50_000, 400_000)
SESSION_MS: Final = 600_000
TIMEOUT_MS: Final = 200


def start_reserve_clients(workload: Workload) -> None:
    """Start as many clients as the profile has. After they stop, its limit applies again."""
    cluster, profile = workload.cluster, workload.cluster.profile
    random = Random(f"{cluster.seed}/limits")

    def change_limit() -> None:
        limits = profile.limits()
        if workload.running:
            size = profile.cache_bytes // random.choice((1, 2, 3))
            limits = msgspec.structs.replace(
                limits, cache_bytes=size, never_evict=(JOB_DATABASE_PREFIX,)
            )
            cluster.scheduler.after(random.randint(*LIMIT_LASTS_US), change_limit)
        for process in cluster.running:
            process.server.limits = limits

    for number in range(profile.reserve_clients):
        _ReserveClient(workload, f"{cluster.seed}/reserve/{number}", profile.think_us).think()
    if profile.reserve_clients:
        change_limit()


class _ReserveClient(SimulatedClient):
    _session: int | None = None

    def request(self) -> None:
        op, fields = self._draw() if self._session else ("session_open", {"ttl_ms": SESSION_MS})

        def learn(call: SimulatedCall) -> None:
            self._session = self._session or call.reply.get("session")
            self.cluster.record.counts[f"{op} {call.outcome}"] += 1

        node = self.cluster.leader() or self.random.choice(self.cluster.names)
        self.send(node, op, {**fields, "timeout_ms": TIMEOUT_MS}, learn, timeout_ms=TIMEOUT_MS)

    def _draw(self) -> Request:
        """Return a write of data, a lock or a job. Data and locks replace each other."""
        random = self.random
        key, other = (f"cached-{number}" for number in random.sample(range(KEYS), 2))
        write: Fields = {"key": key, "value": "." * random.choice(VALUE_BYTES)}
        job = {**write, "op": "set", "key": JOB_DATABASE_PREFIX + key}
        requests: tuple[Request, ...] = (
            ("set", write),
            ("set", {**write, "bind": True, "session": self._session}),
            ("txn", {"then": [{"op": "delete", "key": other}, {"op": "set", **write}]}),
            ("group", {"do": [job], "job_write": "worker"}),
            ("delete", {"key": job["key"]}),
        )
        return random.choice(requests)
