"""Fixtures for the tests of sockets."""

from collections.abc import Iterator

import pytest
import zmq

from raftcache.transport.socket_options import Socket


@pytest.fixture
def context() -> Iterator[zmq.Context[Socket]]:
    """A context that closes the remaining sockets at the end of the test."""
    made: zmq.Context[Socket] = zmq.Context()
    yield made
    made.destroy(linger=0)
