"""Workers that connect while there is no majority."""

import pytest

from tests.support.nodes import Nodes, write_settings
from tests.support.redis_gateway import RedisGateway
from tests.support.waiting import wait_until

from .systems import SENDER, WORKERS, JobSystem

pytestmark = pytest.mark.processes

NEVER_EVICT = ["redis/15/"]


def test_a_celery_worker_outlasts_the_refused_ping_of_a_new_connection(tmp_path, monkeypatch):
    """Celery replaces a silent connection, and sends ``PING`` on the new one before ``SELECT``."""
    monkeypatch.setenv("RECONNECTS_SOON", "1")
    log = tmp_path / f"{WORKERS[0]}.log"
    with Nodes(tmp_path, 1) as nodes, JobSystem("celery", tmp_path) as jobs:
        write_settings(nodes["n1"], cache={"never_evict": NEVER_EVICT})
        nodes.start()
        with RedisGateway(nodes.endpoints, timeout_ms=5_000, never_evict=NEVER_EVICT) as gateway:
            for name in (SENDER, WORKERS[0]):
                jobs.start(name, f"{gateway.redis_url}/15")
            jobs.send()
            wait_until(jobs.runs, "the worker runs a job")
            with gateway.wire() as wire:
                wire.ask("SELECT", 15)
                wait_until(lambda: wire.ask("EXISTS", "unacked") == b":0\r\n", "it is acknowledged")

            nodes.kill()
            wait_until(lambda: "UNAVAILABLE" in log.read_text(), "the worker connects again")
            nodes.start()
            with gateway.wire() as wire:
                wait_until(lambda: wire.ask("PING") == b"+PONG\r\n")

            jobs.send()
            wait_until(lambda: jobs.exited() or len(jobs.runs()) == 2)
            assert not jobs.exited(), jobs.logs()
