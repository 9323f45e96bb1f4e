"""No command, and no method of the fixture, waits for a leader that can't exist."""

import pytest

from orchestrator.admin.links import cuts_around
from orchestrator.errors import TryAgain
from orchestrator.hosting.lifecycle import link_control
from tests.support.shell import SMALL_LOG, cluster_in

pytest_plugins = ["orchestrator.testing"]
pytestmark = pytest.mark.processes


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    yaml = SMALL_LOG + "base_port: auto\nchaos: {enabled: true}\n"
    with cluster_in(tmp_path_factory.mktemp("shared"), yaml) as shell:
        yield shell


@pytest.fixture
def running(shared):
    yield shared
    shared.document("resume")
    shared.document("start")
    shared.document("heal")
    shared.document("wait")


@pytest.mark.parametrize(
    ("fault", "reason", "remedy"),
    [
        (["kill", "n2,n3"], "1 of 3 nodes runs", ["start", "n2,n3"]),
        (["stop", "n2,n3"], "1 of 3 nodes runs", ["start", "n2,n3"]),
        (["pause", "n2,n3"], "1 of 3 nodes runs", ["resume", "n2,n3"]),
        (["partition", "n1|n2|n3"], "no 2 of them reach each other", ["heal"]),
        (["isolate", "n1"], "n1 is cut off from the leader", ["heal"]),
    ],
)
def test_a_node_starts_without_a_leader(running, fault, reason, remedy):
    running.document(*fault)
    running.document("kill", "n1")

    for arguments in (
        ["start", "n1"],
        ["restart", "n1"],
        ["restart", "n1", "--rolling"],
        ["kill", "n1", "--for", "1ms"],
        ["stop", "n1", "--for", "1ms"],
    ):
        code, out, err = running(*arguments)
        assert (code, "started n1: it answers" in out) == (0, True), (arguments, out, err)
        assert reason in err
        assert f"bin/cluster {' '.join(remedy)}   restores" in err

    running.document(*remedy)
    assert running.document("wait")["leader"]


@pytest.mark.parametrize(
    ("fault", "healed", "reason"),
    [
        (["kill", "n2,n3"], "all", "1 of 3 nodes runs"),
        (["pause", "n2,n3"], "all", "1 of 3 nodes runs"),
        (["partition", "n1|n2|n3"], None, "no 2 of them reach each other"),
        (["isolate", "n3"], None, "n3 is cut off from the leader"),
    ],
)
def test_the_end_of_a_link_fault_waits_only_for_what_can_happen(
    running, monkeypatch, fault, healed, reason
):
    monkeypatch.setattr(link_control, "WAIT_SECONDS", 3_600)
    delay = ["link", "n1", "n2", "--delay", "1ms", "--no-wait"]
    running.document(*fault)

    code, out, err = running(*delay, "--for", "1ms")

    assert (code, reason in err, "all have caught up" in out) == (0, True, False)
    if healed:
        running.document(*delay)
        document = running.document("heal", healed)
        assert (document["ready"], reason in document["warnings"][0]) == (False, True)


def test_heal_does_not_say_that_a_paused_node_has_caught_up(running):
    running.document("pause", "n3")

    out = running("link", "n1", "n2", "--delay", "1ms", "--for", "1ms")[1]

    assert "all but n3 have caught up" in out


def test_nodes_are_started_one_by_one(running):
    running.document("kill", "all")

    first, second = running.document("start", "n1"), running.document("start", "n2")

    assert "1 of 3 nodes runs" in first["warnings"][0]
    assert (second["warnings"], second["view"]["health"]) == ([], "degraded")


def test_resume_and_wait_name_the_missing_majority(running):
    running.document("pause", "all")

    assert "bin/cluster resume n2,n3   restores the majority" in running("resume", "n1")[2]
    code, _, err = running("wait", "--timeout", "10ms")
    assert (code, "no majority: 1 of 3 nodes runs" in err) == (75, True)


@pytest.mark.parametrize("groups", ["n1|n2|n3", "n1|n2,n3"])
def test_up_names_the_cut_links_instead_of_waiting(running, groups):
    running.document("partition", groups)
    running.document("kill", "n1")

    code, _, err = running("up")

    assert code == 75
    assert "the nodes run, but are not ready" in err
    assert "bin/cluster heal" in err


def test_a_rolling_restart_keeps_the_majority_beside_a_node_that_is_cut_off(running):
    running.document("isolate", "n1")
    running.document("wait", "--for", "leader")
    running.document("kill", "n1")

    code, _, err = running("restart", "--rolling")

    assert code == 75
    assert "n1 was restarted, but n1 is cut off" in err
    assert "not restarted: n" in err


def test_no_start_restores_a_majority_whose_data_was_in_memory(tmp_path):
    with cluster_in(tmp_path, "base_port: auto\nstorage: {durability: memory}\n") as shell:
        shell.document("kill", "all")

        code, _, err = shell("start", "n1")

        assert (code, "no majority can be restored" in err) == (75, True)


def test_the_fixture_cuts_the_leader_off_from_a_node_that_starts_later(raft_cluster):
    leader, (_, down) = raft_cluster.leader, raft_cluster.followers
    raft_cluster.kill(down)

    raft_cluster.partition()
    raft_cluster.start()

    assert raft_cluster.status().links.cuts == cuts_around([leader], raft_cluster.nodes)


def test_the_fixture_warns_and_fails_at_once(raft_cluster):
    raft_cluster.recording_client(timeout=30).set("key", b"1")
    raft_cluster.kill("all")

    for start in (raft_cluster.start, raft_cluster.restart):
        with pytest.warns(UserWarning, match=r"1 of 3 nodes runs.*start\('n2,n3'\) restores"):
            assert start("n1") == ["n1"]
    for needs_leader in (
        lambda: raft_cluster.leader,
        lambda: raft_cluster.followers,
        raft_cluster.wait_ready,
        raft_cluster.kill_leader,
        raft_cluster.partition,
    ):
        with pytest.raises(TryAgain, match="there can be no leader"):
            needs_leader()
    with pytest.raises(AssertionError, match="1 of 3 nodes runs"):
        raft_cluster.assert_linearizable()

    raft_cluster.kill("followers")
    raft_cluster.reset()
    assert raft_cluster.status().ready
