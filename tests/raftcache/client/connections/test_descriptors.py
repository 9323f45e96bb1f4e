"""A process that runs out of file descriptors gets exceptions, and works again when it has some."""

import subprocess
import sys
from contextlib import nullcontext

import pytest
import zmq

from raftcache.client import Unreachable
from raftcache.client.connections.shared import descriptors
from raftcache.client.connections.shared.connection import Connection
from tests.support.clients import connected
from tests.support.memory_node import MemoryNode
from tests.support.node_scripts import what_is_open
from tests.support.paths import ROOT


@pytest.mark.processes
@pytest.mark.parametrize(
    ("kind", "moment"),
    [
        *((kind, moment) for kind in ("sync", "async") for moment in ("first", "later", "fork")),
        ("sync", "threads"),
    ],
)
def test_any_number_of_free_descriptors(kind, moment):
    program = [sys.executable, "-m", f"{__package__}.few_descriptors"]
    with MemoryNode() as node:
        done = subprocess.run(
            [*program, node.endpoint, kind, moment],
            cwd=ROOT,
            capture_output=True,
            text=True,
            check=False,
        )
    assert (done.returncode, done.stderr) == (0, "")
    assert "ulimit -n" in done.stdout


@pytest.mark.slow
def test_reconnection_names_the_cause_and_succeeds_later(kind, store, node, monkeypatch):
    with connected(kind, node) as client:
        monkeypatch.setattr(descriptors, "are_free", lambda _count, **_: False)
        store.trouble = lambda _node, _request: node.disconnect() or True
        with pytest.raises(Unreachable, match=r"too many open files.*ulimit -n"):
            client.get("k", timeout=1)
        monkeypatch.undo()
        store.trouble = lambda _node, _request: False
        assert client.get("k") is None


@pytest.mark.parametrize(
    "free", [descriptors.FOR_CONNECTION - 1, descriptors.FOR_CONNECTION, descriptors.FEW]
)
def test_a_connection_counts_scattered_descriptors_exactly(free, node, monkeypatch):
    def get_inheritable(number):
        checked.append(number)
        if number in range(0, 7 * free, 7):
            raise OSError

    checked = []
    monkeypatch.setattr(descriptors, "descriptor_limit", lambda: 256)
    monkeypatch.setattr(descriptors.os, "get_inheritable", get_inheritable)
    is_enough = free >= descriptors.FOR_CONNECTION
    with zmq.Context() as context, nullcontext() if is_enough else pytest.raises(zmq.ZMQError):
        Connection(context, node.endpoint).close()

    if free == descriptors.FEW:
        assert len(checked) == len(set(checked)), "one count is enough"


def test_clients_share_the_threads_of_libzmq_until_the_last_one_is_closed(node):
    def threads():
        return {one for one in what_is_open() if one.startswith("thread")}

    with connected("async", node) as first:
        before = threads()
        with connected("async", node):
            assert threads() <= before
        assert first.get("k") is None


@pytest.mark.parametrize(
    ("limit", "used", "is_plenty"),
    [
        (256, 80, True),
        (256, 87, False),
        (1_024, 320, True),
        (1_024, 343, False),
        (10**6, 999, True),
    ],
)
def test_a_failover_checks_only_a_sample_of_the_descriptors(limit, used, is_plenty, monkeypatch):
    def get_inheritable(number):
        checked.append(number)
        if number >= used:
            raise OSError

    checked = []
    monkeypatch.setattr(descriptors, "descriptor_limit", lambda: limit)
    monkeypatch.setattr(descriptors.os, "get_inheritable", get_inheritable)

    assert descriptors.are_plenty() == is_plenty
    assert len(checked) < 64
