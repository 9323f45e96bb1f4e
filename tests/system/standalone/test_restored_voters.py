"""A node that restores a cluster of several nodes does not serve alone."""

import pytest

from raftcache.client import RequestError
from tests.support.shell import run_here

pytestmark = pytest.mark.processes


def test_requests_wait_for_a_second_voter_only_if_more_nodes_are_expected(hosts, tmp_path):
    [old] = hosts.cluster(1)
    backup = str(tmp_path / "backup")
    assert run_here("snapshot", "save", backup, "--endpoints", old.address)[0] == 0
    old.stop()
    first, second = both = hosts.add(2)
    first.start("--restore", backup)
    with hosts.client([first]) as client:
        assert client.incr("counter") == 1
    first.stop()

    first.start("--restore", backup, "--join", hosts.addresses(both))
    first.wait_for("leader")
    with hosts.client([first]) as client:
        with pytest.raises(RequestError, match="waits until a second node votes"):
            client.get("counter", timeout=2)
        code, printed, *_ = run_here("status", "--endpoints", first.address)
        assert code != 0
        assert "sole_voter: " in printed
        second.start("--join", hosts.addresses(both))

        assert client.incr("counter") == 2
        assert first.status()["voters"][1:]
        assert first.status()["alarms"] == []
