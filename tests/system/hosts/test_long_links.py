"""Nodes connect over links as long as any on earth, and say why they can't connect."""

import os
import subprocess
import sys
import urllib.error
import urllib.request

import pytest

from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.render.timing import with_round_trip
from tests.support.paths import ROOT
from tests.support.redis_gateway import Wire
from tests.support.waiting import BOUND_S, wait_until

from .network import CUT, Link

pytestmark = [pytest.mark.processes, pytest.mark.slow]

ROUND_TRIP_MS = 600
LONG = Link(delay_ms=ROUND_TRIP_MS / 2)
FORMING_S = 60 + BOUND_S
"""The nodes connect three times while they create a cluster, and then wait for an election."""


def separate(network, link):
    """Change the links between the nodes. The test stays near each of them."""
    for first in network.hosts:
        for second in network.hosts:
            network.switch.set_link(first.name, second.name, link)


def common_leader(hosts):
    def find():
        names = {(host.status().get("leader") or {}).get("id") for host in hosts}
        return next((host for host in hosts if {host.name} == names), None)

    return wait_until(find, "a leader that all nodes know", FORMING_S, pause_s=0.2)


def is_gateway_ready():
    try:
        with urllib.request.urlopen("http://127.0.0.1:7480/readyz", timeout=BOUND_S):
            return True
    except urllib.error.HTTPError as error:
        error.close()
    except OSError:
        pass
    return False


def test_with_the_shipped_timings_distant_nodes_form_a_cluster_and_rejoin_it(network):
    hosts = network.hosts[:3]
    separate(network, LONG)
    for host in hosts:
        host.start()
    leader = common_leader(hosts)

    leader.kill()
    leader.start()

    common_leader(hosts)


def test_with_the_rendered_timings_status_and_a_gateway_work_beside_a_follower(network):
    hosts = network.hosts[:3]
    spec = with_round_trip(Spec(), ROUND_TRIP_MS)
    timeout = f"{spec.election_timeout_min_ms}ms-{spec.election_timeout_max_ms}ms"
    separate(network, LONG)
    for host in hosts:
        host.start(f"--raft-heartbeat={spec.heartbeat_ms}ms", f"--raft-election-timeout={timeout}")
    leader = common_leader(hosts)
    term = leader.status()["term"]
    follower = next(host for host in hosts if host is not leader)
    for host in hosts:  # From now on, the test is beside a follower.
        network.switch.set_link("observer", host.name, Link() if host is follower else LONG)
        network.switch.set_link(host.name, "observer", Link() if host is follower else LONG)
    wait_until(lambda: network.command("status")[0] == 0, "a status that sees all nodes")
    command = [sys.executable, "-m", "orchestrator.cli", "gateway", "--redis", "127.0.0.1:7479"]
    command += ["--endpoints", follower.address]

    with subprocess.Popen(
        command, cwd=follower.folder, env=os.environ | {"PYTHONPATH": str(ROOT)}
    ) as gateway:
        try:
            wait_until(is_gateway_ready, "readiness")
            with Wire(7479) as wire:
                wait_until(lambda: wire.ask("SET", "a", "1") == b"+OK\r\n", "a write")
        finally:
            gateway.terminate()
    with network.client(timeout=BOUND_S) as client:
        client.set("large", bytes(1_000_000))

    assert follower.status()["term"] == term


def test_the_log_says_why_a_host_is_not_reached(cluster):
    first, second, third = cluster.hosts[:3]

    def is_logged(text):
        return wait_until(lambda: text in first.log.read_text(), text, pause_s=0.1)

    cluster.link(first, second, CUT)
    third.kill()
    is_logged(f"can't connect to tcp://{third.address}:7500: Connection refused")
    is_logged(f"can't connect to tcp://{second.address}:7500: No ")  # answer, or route

    cluster.link(first, second, Link())
    is_logged(f"connected to tcp://{second.address}:7500")
