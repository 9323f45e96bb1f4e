"""The manual's HAProxy moves workers away from a gateway whose host no longer gets packets."""

import re
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from tests.support.haproxy import PAGE, WITHOUT_RELOAD, WORKERS, Balancer, Gateway, all_at, fill

pytestmark = pytest.mark.processes


@pytest.fixture
def start(network, tmp_path):
    """Return a function that starts HAProxy on the test's host, with gateways on two others."""

    def make_gateway(name, tls):
        [host] = [host for host in network.hosts if host.name == name]
        with network.inside(host):
            return Gateway(name, tls, host.address)

    with ExitStack() as stack:
        yield lambda changes: Balancer(stack, tmp_path, changes, make_gateway)


def connections_at_n2(balancer):
    names = balancer.connect()
    return [it for it, name in zip(balancer.connections, names, strict=True) if name == "n2"]


def wait_until_closed(connection):
    with suppress(ConnectionError):
        assert connection.recv(100) == b""


def test_every_connection_to_a_lost_host_is_closed(network, start):
    balancer = start(WITHOUT_RELOAD)
    idle, sending, full, *_ = connections_at_n2(balancer)
    fill(full)

    network.unplug(network.hosts[1])
    sending.sendall(b"NAME\r\n")

    for connection in (idle, sending, full):
        wait_until_closed(connection)
    balancer.wait_for("DOWN", "n2")
    assert balancer.connect() == all_at("n1")


def test_worker_gets_no_other_gateway_while_it_could_still_write_to_the_lost_one(network, start):
    balancer = start(WITHOUT_RELOAD | {"fall 6": "fall 600"})  # before the check notices the loss
    idle = connections_at_n2(balancer)[0]
    worker = WORKERS[balancer.connections.index(idle)]

    network.unplug(network.hosts[1])
    assert balancer.connect([worker]) == ["n1"]

    idle.setblocking(False)
    wait_until_closed(idle)


def test_connections_from_before_a_reload_are_closed(network, start):
    [setting] = re.findall(r"`(net\.ipv4\.\w+) = \d+`", PAGE.read_text())
    # This is the namespace of the test. A lower value than the manual's saves time.
    Path("/proc/sys", *setting.split(".")).write_text("3")
    balancer = start({})
    idle, sending, *_ = connections_at_n2(balancer)
    balancer.reload()

    network.unplug(network.hosts[1])
    sending.sendall(b"NAME\r\n")

    for connection in (idle, sending):
        wait_until_closed(connection)
    balancer.wait_for("DOWN", "n2")
    assert balancer.connect() == all_at("n1")
