"""Runs the manual's configuration in HAProxy: all connections of a worker reach one gateway."""

import re
from contextlib import ExitStack

import pytest

from raftcache.gateway.redis.server import STOP_GRACE_SECONDS
from tests.support.haproxy import (
    FILLING,
    NAMES,
    PAGE,
    WITHOUT_RELOAD,
    WORKERS,
    Balancer,
    all_at,
    fill,
    gateway_of,
)
from tests.support.skips import needs_linux
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.processes, needs_linux]  # Only Linux has many loopback addresses.


@pytest.fixture
def balancer(tmp_path):
    with ExitStack() as stack:
        yield Balancer(stack, tmp_path, WITHOUT_RELOAD)


def test_workers_are_spread_by_address_and_caches_by_connection(balancer):
    first = balancer.connect()

    assert set(first) == set(NAMES)
    assert balancer.connect(WORKERS[::-1]) == first[::-1]
    assert set(balancer.connect(4 * WORKERS[:1], "redis")) == set(NAMES)


def test_workers_that_have_moved_stay_when_their_gateway_returns(balancer):
    first = balancer.connect()
    balancer.gateways["n2"].stop()
    balancer.disconnect()
    assert balancer.connect() == all_at("n1")  # before the check has noticed the stop
    balancer.wait_for("DOWN", "n2")

    balancer.gateways["n2"].start()
    balancer.wait_for("UP", "n2")
    assert balancer.connect() == all_at("n1")
    balancer.wait_for_expiry()
    assert balancer.connect() == all_at("n1")

    balancer.disconnect()
    assert balancer.connect() == first


def test_workers_leave_a_gateway_that_refuses_them_although_old_connections_remain(balancer):
    assert "n2" in balancer.connect()
    balancer.gateways["n2"].stop()
    assert balancer.connect() == all_at("n1")
    balancer.wait_for("DOWN", "n2")
    assert balancer.connect() == all_at("n1")

    balancer.gateways["n2"].start()
    balancer.wait_for("UP", "n2")
    assert balancer.connect() == all_at("n1")


@pytest.mark.parametrize("failing", [["n2"], NAMES], ids=["cut off", "outage"])
def test_connected_workers_stay_with_a_gateway_that_fails_the_check(balancer, failing):
    first = balancer.connect()

    balancer.set_majority(False, *failing)
    assert balancer.connect() == first
    for name in failing:
        balancer.set_majority(True, name)
        assert balancer.connect() == first
    assert balancer.ask_again() == first * (2 + len(failing))


def test_restarted_workers_avoid_a_gateway_that_hangs(balancer):
    assert "n2" in balancer.connect()
    balancer.gateways["n2"].closes_connections = False
    balancer.set_majority(False, "n2")

    balancer.disconnect()
    assert balancer.connect() == all_at("n1")


def test_workers_that_start_in_an_outage_keep_their_gateway_until_they_disconnect(balancer):
    balancer.set_majority(False, *NAMES)
    first = balancer.connect()
    assert "n1" in first

    balancer.set_majority(True, "n2")
    assert balancer.connect() == first

    balancer.disconnect()
    assert balancer.connect() == all_at("n2")


def test_commands_can_wait_unread_through_an_outage(balancer):
    [name] = balancer.connect(WORKERS[:1])
    gateway, [connection] = balancer.gateways[name], balancer.connections
    fill(connection)

    balancer.set_majority(False, *NAMES)
    checks = gateway.checks
    wait_until(lambda: gateway.checks > checks + 25)  # more than any limit of lost hosts allows
    gateway.reads.set()

    connection.sendall(FILLING)  # TLS must repeat the write that has timed out
    assert gateway_of(connection) == name


def test_no_timeout_limits_how_long_commands_wait_unread():
    """Unlike the other limits, ``tcp-ut`` also applies if the gateway's host answers."""
    assert "tcp-ut" not in PAGE.read_text()


def test_a_check_does_not_close_connections_before_a_stopping_gateway_does():
    [(seconds, count)] = re.findall(r"fastinter (\d+)s fall (\d+)", PAGE.read_text())

    assert int(seconds) * (int(count) - 1) >= STOP_GRACE_SECONDS


def test_workers_stay_with_their_gateway_through_reloads(tmp_path):
    with ExitStack() as stack:
        balancer = Balancer(stack, tmp_path, {})
        balancer.set_majority(False, "n2")
        assert balancer.connect() == all_at("n1")
        balancer.set_majority(True, "n2")
        balancer.wait_for_expiry()

        balancer.reload()
        assert balancer.connect(WORKERS[:3]) == 3 * ["n1"]
        balancer.reload()  # The other workers have not connected to the second process.
        balancer.set_majority(False, "n1")
        assert balancer.connect() == all_at("n1")
        assert set(balancer.ask_again()) == {"n1"}

        balancer.set_majority(True, "n1")
        balancer.gateways["n1"].stop()
        assert balancer.connect() == all_at("n2")
        balancer.gateways["n1"].start()
        balancer.wait_for("UP", "n1")
        assert balancer.connect() == all_at("n2")
