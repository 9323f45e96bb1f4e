"""Clients that overwrite a full cache as fast as they are answered, faster than snapshots."""

from ..world.calls import Call
from .clients import Client, Workload

WRITTEN = "bytes of heavy writes"
"""The counter of the values that were acknowledged."""
TTL_MS = 600_000
TIMEOUT_MS = 200
REFUSED_PAUSE_US = (5_000, 20_000)


class HeavyWriter(Client):
    """Writes values of up to the largest size to keys that may be evicted."""

    def __init__(self, workload: Workload, seed: str) -> None:
        super().__init__(workload, seed)
        self.think_us = (0, 0)

    def request(self) -> None:
        """Set one of twice as many keys as the cache can hold."""
        cluster, random, limits = self.cluster, self.random, self.cluster.profile.limits()
        size = random.randint(1, limits.value_bytes)
        key = f"cached-{random.randrange(4 * limits.cache_bytes // limits.value_bytes)}"

        def count(call: Call) -> None:
            self.think_us = (0, 0) if call.reply["ok"] else REFUSED_PAUSE_US
            cluster.record.counts[WRITTEN] += size if call.reply["ok"] else 0

        self.send(
            cluster.leader() or random.choice(cluster.names),
            "set",
            {"key": key, "value": b"." * size, "ttl_ms": TTL_MS, "timeout_ms": TIMEOUT_MS},
            count,
            timeout_ms=TIMEOUT_MS,
        )


def start_heavy_writers(workload: Workload, seed: str) -> None:
    """Start as many writers as the profile has. They stop with the workload."""
    for number in range(workload.cluster.profile.heavy_writers):
        HeavyWriter(workload, f"{seed}/heavy/{number}").think()
