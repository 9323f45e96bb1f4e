"""A pytest plugin: keeps the ports of a cluster reserved until its test or fixture has ended.

Otherwise a test in another process could take the ports between `down` and `up`.
"""

from contextlib import ExitStack
from unittest.mock import patch

import pytest

from orchestrator.hosting.lifecycle import new_cluster
from orchestrator.hosting.processes.ports import reserve_ports


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol():
    with ExitStack() as reservations, keep_reservations_in(reservations):
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(fixturedef, request):
    """A fixture that several tests share outlives the test for which it is set up."""
    if fixturedef.scope == "function":
        return (yield)
    reservations = ExitStack()
    request.addfinalizer(reservations.close)
    with keep_reservations_in(reservations):
        return (yield)


def keep_reservations_in(reservations):
    """Return a patch under which new clusters keep their ports until ``reservations`` closes."""

    def reserve(*arguments, **named):
        reservation = reserve_ports(*arguments, **named)
        if reservation is not None:
            reservations.enter_context(reservation._socket.dup())
        return reservation

    return patch.object(new_cluster, "reserve_ports", reserve)
