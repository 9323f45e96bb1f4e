"""What commands say about cuts of which no node was told."""

import json

import pytest

from tests.support.waiting import wait_until

from .network import CUT, Link

pytestmark = pytest.mark.processes

NETWORK = "check the network"


def await_assessment(cluster, verdict, advice):
    """Return the exit code of `status` and its assessment, once they have this advice."""

    def found():
        code, out, _ = cluster.command("status", "--json")
        health = json.loads(out)["assessment"]
        return health["verdict"] == verdict and advice in str(health["advice"]) and (code, health)

    return wait_until(found, f"{verdict}, with the advice {advice!r}", pause_s=0.5)


def test_commands_do_not_wait_for_an_election_in_a_partition(cluster, tmp_path):
    first, second, third = cluster.hosts[:3]
    assert cluster.command("wait")[0] == 0
    pairs = [(first, second), (first, third), (second, third)]
    for pair in pairs:
        cluster.link(*pair, CUT)

    code, health = await_assessment(cluster, "no quorum", "cut: n1 | n2 | n3")

    assert (code, health["may_fail"], health["writes"]) == (69, 0, "wait")
    for arguments, expected in [
        (["remove", "n3"], 75),
        (["add", "n4", "--address", cluster.hosts[3].address, "--timeout", "10m"], 75),
        (["wait", "--timeout", "1s"], 75),
        (["status"], 69),
        (["transfer"], 69),
        (["snapshot", "save", str(tmp_path / "saved")], 69),
    ]:
        code, out, err = cluster.command(*arguments)
        assert code == expected, err
        assert NETWORK in out + err, arguments
        assert "heal" not in out + err
        assert "waiting for a leader" not in err
    for pair in pairs:
        cluster.link(*pair, Link())
    assert cluster.command("wait")[0] == 0
    await_assessment(cluster, "ok", "")


def test_no_node_may_fail_while_the_followers_of_an_idle_cluster_are_cut_apart(cluster):
    assert cluster.command("wait")[0] == 0
    first, second, _ = cluster.hosts[:3]
    assert cluster.command("transfer", "n3")[0] == 0

    cluster.switch.set_link(first.name, second.name, CUT)

    code, health = await_assessment(cluster, "degraded", "cut: n1 | n2")
    assert (code, health["may_fail"], health["writes"]) == (1, 0, "")
