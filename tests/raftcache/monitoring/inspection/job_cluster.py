"""A simulated cluster for the tests of reports about queues."""

import msgspec
import pytest

from raftcache.monitoring.inspection import topics
from tests.support.simulated_nodes import SNAPPY, ready

from .simulated import collect


class Jobs:
    """A simulated cluster in which database 15 is a job database."""

    def __init__(self):
        self.cluster, self.leader, _ = ready(SNAPPY)
        self.protect("redis/15/")

    def protect(self, *prefixes):
        self.configure(never_evict=prefixes)

    def configure(self, **limits):
        for server in (process.server for process in self.cluster.running):
            server.limits = msgspec.structs.replace(server.limits, **limits)
        self.cluster.run_ms(2_000)

    def write(self, request):
        reply = self.cluster.ask(self.leader, **request)
        assert reply["ok"], reply

    def report(self, gateway, *waiting, **optional):
        fields = {"instance": gateway, "waiting": waiting, **optional}
        for name in self.cluster.names:
            assert self.cluster.ask(name, "redis_workers", **fields)["ok"]

    def queues(self):
        return collect(self.cluster, topics.queues())

    def workers(self):
        report = self.queues()
        return {item.key: item.waiting_workers for item in report.longest + report.idle}


def about(milliseconds):
    return pytest.approx(milliseconds, abs=1_200)
