"""A pytest plugin: keeps the ports of a cluster reserved until its test or fixture has ended.

Otherwise a test in another process could take the ports between `down` and `up`.
"""

from contextlib import ExitStack
from unittest.mock import patch

import pytest

from orchestrator.hosting.lifecycle import new_cluster
from orchestrator.hosting.processes.ports import reserve_ports

_successors = {}
"""Reserves the ports of the newest cluster in the folder of each shared fixture, because a test may
wipe the first cluster. The key is ``start`` of ``reserve_ports``, which follows from the folder."""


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
    with keep_reservations_in(reservations, is_shared=True):
        return (yield)


def keep_reservations_in(reservations, *, is_shared=False):
    """Return a patch under which new clusters keep their ports until ``reservations`` closes."""

    def reserve(host, offsets, *, start):
        reservation = reserve_ports(host, offsets, start=start)
        if reservation is None:
            return None
        reservations.enter_context(reservation._socket.dup())
        if start in _successors:
            _successors[start].close()
            _successors[start].enter_context(reservation._socket.dup())
        elif is_shared:
            _successors[start] = reservations.enter_context(ExitStack())
            reservations.callback(_successors.pop, start)
        return reservation

    return patch.object(new_cluster, "reserve_ports", reserve)
