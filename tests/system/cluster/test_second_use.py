"""A cluster that is started again keeps only what it should from its last run."""

import pytest

from orchestrator.hosting.cluster import Cluster
from orchestrator.hosting.lifecycle.start import start_cluster
from orchestrator.hosting.processes.process import processes_of_run
from raftcache.client import Client, Compacted
from raftcache.client.recipes import Lock
from raftcache.node.settings_file import SettingsFile

pytestmark = pytest.mark.processes

NAMES = ["n1", "n2", "n3"]
WITH_GATEWAY = "nodes: 1\ngateway: {http: auto}\n"


@pytest.fixture
def cluster(shell):
    return Cluster.at(shell.folder / "cluster.yaml")


def test_a_run_has_nothing_of_the_run_before(cluster):
    first = start_cluster(cluster.paths, slow=2)
    with Client(",".join(cluster.client_endpoints)) as cache:
        cache.set("key", "value")
    run_id = cluster.state.run_id
    assert first.started == NAMES
    assert cluster.state.slowness == 2
    assert SettingsFile(str(cluster.paths.settings("n1"))).is_slow_motion

    cluster.kill("n1", wait=False)
    cluster.pause("n2", wait=False)
    notes = []
    again = start_cluster(cluster.paths, notify=notes.append)

    assert again.started == ["n1"]
    assert "n2 was paused, and was resumed" in notes
    assert cluster.state.slowness == 2, "running nodes keep their timings"
    assert SettingsFile(str(cluster.paths.settings("n1"))).is_slow_motion
    assert cluster.state.run_id == run_id

    cluster.stop("n3", wait=False)
    cluster.pause("n2", wait=False)
    ended = cluster.down()

    assert (ended.stopped, ended.killed) == (2, 0), "a paused node is resumed, and stops cleanly"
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
    with Client(cluster.client_endpoints) as cache:
        assert cache.get("key") == b"value"


def test_nothing_is_left_after_a_wipe_and_clients_notice_the_new_cluster(cluster, tmp_path):
    (tmp_path / "cluster.yaml").write_text(f"base_port: auto\n{WITH_GATEWAY}")
    cluster.up()
    endpoints, state, token = cluster.client_endpoints, cluster.state, cluster.paths.token
    with Client(endpoints) as old, Client(endpoints) as new, Client(endpoints) as third:
        before, old_token = Lock(old, "job").acquire(), token.read_text()
        watch = third.watch(prefix="", from_rev=1)
        watch.next()

        assert cluster.down(wipe=True).wiped
        assert not cluster.paths.cluster_json.exists()
        assert not token.exists()
        (tmp_path / "cluster.yaml").write_text(f"base_port: {state.base_port}\n{WITH_GATEWAY}")
        cluster.up()

        assert cluster.state.cluster_id != state.cluster_id
        assert token.read_text() != old_token
        assert new.count("") == 0
        with Lock(new, "job") as held:
            old.close()
            assert not Lock(third, "job").acquire(timeout=0)
            assert not held.lost
            with pytest.raises(Compacted):
                watch.next()
    assert before.lost
