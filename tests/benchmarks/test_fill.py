"""The benchmark that fills a cluster."""

from multiprocessing import Pipe
from unittest.mock import MagicMock

from benchmarks.commands.scale import fill


def test_a_step_that_ends_before_the_first_single_write_has_a_latency(monkeypatch):
    monkeypatch.setattr(fill, "Client", MagicMock())
    ours, theirs = Pipe()
    with ours, theirs:
        for request in (True, True, False):
            ours.send(request)

        fill.set_single_keys([], theirs)

        assert [len(ours.recv()), len(ours.recv())] == [1, 1]
