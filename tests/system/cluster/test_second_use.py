"""What a first use leaves behind must not be in the way of the second: one cluster, used again."""

import pytest

from orchestrator.hosting.cluster import Cluster
from orchestrator.hosting.lifecycle.start import start_cluster
from orchestrator.hosting.processes.process import processes_of_run, sample
from raftcache.client import Client, Compacted
from raftcache.client.recipes import Lock

pytestmark = pytest.mark.processes

NAMES = ["n1", "n2", "n3"]


@pytest.fixture
def cluster(tmp_path):
    (tmp_path / "cluster.yaml").write_text("base_port: auto\ngateway: {http: auto}\n")
    cluster = Cluster.at(tmp_path / "cluster.yaml")
    yield cluster
    if cluster.paths.cluster_json.exists():
        assert not cluster.down().leftovers.found


def value_of(cluster, key):
    with Client(",".join(cluster.client_endpoints)) as cache:
        return cache.get(key)


def test_a_run_has_nothing_of_the_run_before(cluster):
    first = start_cluster(cluster.paths, slow=3)
    with Client(",".join(cluster.client_endpoints)) as cache:
        cache.set("key", "value")
    run_id = cluster.state.run_id
    assert first.started == NAMES
    assert cluster.state.slowness == 3

    cluster.kill("n1", wait=False)
    cluster.pause("n2", wait=False)
    told = []
    again = start_cluster(cluster.paths, notify=told.append)

    assert again.started == ["n1"]
    assert "n2 was paused, and was resumed" in told
    assert cluster.state.slowness == 3, "what runs goes on at its own pace"
    assert cluster.state.run_id == run_id

    cluster.stop("n3", wait=False)
    cluster.pause("n2", wait=False)
    ended = cluster.down()

    assert (ended.stopped, ended.killed) == (2, 0), "a paused node is let go on, to end in order"
    assert processes_of_run(run_id) == []
    assert cluster.down().stopped == 0
    assert {node.name: node.state for node in cluster.status().nodes} == {
        "n1": "down",
        "n2": "down",
        "n3": "stopped",
    }

    assert cluster.up().started == NAMES
    state = cluster.state
    assert state.slowness == 1
    assert state.run_id not in {"", run_id}
    assert [node.wanted for node in state.nodes] == ["up"] * 3
    assert value_of(cluster, "key") == b"value"


def test_a_cluster_after_a_wipe_has_nothing_of_the_one_before(cluster):
    cluster.up()
    with Client(",".join(cluster.client_endpoints)) as cache:
        cache.set("key", "value")
    before, token = cluster.state, cluster.paths.token.read_text()

    assert cluster.down(wipe=True).wiped
    assert not cluster.paths.cluster_json.exists()
    assert not cluster.paths.token.exists()

    cluster.up()
    assert cluster.state.cluster_id != before.cluster_id
    assert cluster.paths.token.read_text() != token
    assert value_of(cluster, "key") is None


def test_clients_of_a_wiped_cluster_notice_the_next_one(cluster, tmp_path):
    cluster.up()
    endpoints = ",".join(cluster.client_endpoints)
    base_port = cluster.state.base_port
    with Client(endpoints) as old, Client(endpoints) as new, Client(endpoints) as third:
        before = Lock(old, "job").acquire()
        watch = third.watch(prefix="", from_rev=1)
        watch.next()
        cluster.down(wipe=True)
        (tmp_path / "cluster.yaml").write_text(f"base_port: {base_port}\ngateway: {{http: auto}}\n")
        cluster.up()

        with Lock(new, "job") as held:
            old.close()

            assert not Lock(third, "job").acquire(timeout=0)
            assert not held.lost
            with pytest.raises(Compacted):
                watch.next()
    assert before.lost


def test_nodes_are_started_and_restarted_again_and_again(cluster):
    cluster.up()
    for _ in range(2):
        lost = cluster.kill("one-follower").nodes
        assert cluster.start()[0] == lost
        assert cluster.start()[0] == []
        leader = cluster.wait("ready").leader
        pids = {node.name: node.pid for node in cluster.status().nodes}

        names, view = cluster.restart(rolling=True)

        assert sorted(names) == NAMES
        assert names[-1] == leader or leader is None
        assert all(view.node(name).pid != pids[name] for name in NAMES)
        paused = cluster.pause("one-follower").nodes
        assert sample(cluster.status().node(paused[0]).pid).paused
        assert cluster.resume() == paused
        assert cluster.resume() == []
