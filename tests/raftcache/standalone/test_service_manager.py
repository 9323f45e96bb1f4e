"""What a node that is not ready tells systemd."""

import socket
from types import SimpleNamespace

import pytest

from raftcache.node import main
from raftcache.standalone import main as standalone
from raftcache.standalone.service_manager import ServiceManager


@pytest.mark.parametrize(
    ("is_alive", "expected"),
    [(True, {"STATUS", "WATCHDOG", "EXTEND_TIMEOUT_USEC"}), (False, {"STATUS"})],
)
@pytest.mark.slow
def test_the_start_timeout_is_extended_only_while_the_node_works(is_alive, expected, tmp_path):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        systemd.settimeout(60)
        manager = ServiceManager(systemd.getsockname(), f"ipc://{tmp_path}/a", lambda: is_alive)
        manager.start()
        try:
            lines = systemd.recv(1_000).decode().splitlines()
        finally:
            manager.stop()

    assert {line.partition("=")[0] for line in lines} == expected


def test_a_node_is_alive_while_it_reads_a_large_snapshot(monkeypatch):
    now = 0.0
    for module in (main, standalone):
        monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: now))
    node = standalone.Liveness()
    on_restored = main._ProgressLog(node)

    now += standalone.HUNG_SECONDS
    assert not node.is_alive()
    on_restored(0.5)
    assert node.is_alive()
