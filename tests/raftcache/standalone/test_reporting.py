"""What a standalone node tells its service manager and the journal."""

import logging
import os
import socket
from types import SimpleNamespace

import pytest

from raftcache.standalone import main, service_manager
from raftcache.standalone.main import JournalFormatter, Liveness, is_journal
from raftcache.standalone.service_manager import ServiceManager
from raftcache.status import Status

READY = {"role": "follower", "leader": {"id": "n2", "client": "tcp://n2:7400"}, "caught_up": True}


def test_a_node_is_alive_until_its_loop_has_not_run_for_30_seconds(monkeypatch):
    clock = SimpleNamespace(monotonic=lambda: now)
    monkeypatch.setattr(main, "time", clock)
    now = 100.0
    node = Liveness()

    now = 129.9
    assert node.is_alive()
    now = 130.0
    assert not node.is_alive()
    node.check()
    assert node.is_alive()


@pytest.mark.parametrize("kind", ["path", "abstract"])
@pytest.mark.parametrize(
    "waiting",
    [{"role": "joining"}, {"role": "removed"}, {"leader": None}, {"caught_up": False}],
    ids=str,
)
def test_readiness_is_reported_once_and_the_watchdog_only_while_alive(tmp_path, kind, waiting):
    address = str(tmp_path / "notify") if kind == "path" else f"@raftcache-test-{os.getpid()}"
    is_alive = True
    manager = ServiceManager(address, "", lambda: is_alive)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(address.replace("@", "\0"))
        systemd.setblocking(False)

        def report(status):
            manager._report(Status.of(status))
            lines = systemd.recv(1_000).decode().splitlines()
            assert lines[0].startswith("STATUS=")
            return set(lines[1:])

        assert report(READY | waiting) == {"WATCHDOG=1", "EXTEND_TIMEOUT_USEC=30000000"}
        assert report(READY) == {"WATCHDOG=1", "READY=1"}
        assert report(READY) == report(READY | waiting) == {"WATCHDOG=1"}
        is_alive = False
        assert report(READY) == set()


@pytest.mark.parametrize(
    ("limit", "seconds"),
    [("", 5), ("0", 5), ("-1", 5), ("x", 5), ("60000000", 5), ("3000000", 1.5)],
)
def test_a_node_reports_at_least_twice_per_interval_of_the_watchdog(monkeypatch, limit, seconds):
    monkeypatch.setenv("WATCHDOG_USEC", limit)

    assert service_manager._watchdog_seconds() == seconds


@pytest.mark.parametrize(
    ("level", "priority"),
    [("CRITICAL", 3), ("ERROR", 3), ("WARNING", 4), ("INFO", 6), ("DEBUG", 7)],
)
def test_every_line_for_the_journal_has_the_priority_of_its_level(level, priority):
    record = logging.makeLogRecord({"levelno": getattr(logging, level), "msg": "one\ntwo"})

    assert JournalFormatter().format(record) == f"<{priority}>one\n<{priority}>two"


def test_an_inherited_journal_stream_does_not_apply_to_another_output(tmp_path, monkeypatch):
    with (tmp_path / "a").open("w") as journal, (tmp_path / "b").open("w") as other:
        status = os.fstat(journal.fileno())
        monkeypatch.setenv("JOURNAL_STREAM", f"{status.st_dev}:{status.st_ino}")

        assert (is_journal(journal), is_journal(other)) == (True, False)
