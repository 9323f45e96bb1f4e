"""The public `Cluster`, as a script uses it."""

import inspect
import os
import pickle
import subprocess
import sys
import warnings
from functools import partial
from pathlib import Path

import msgspec
import psutil
import pytest
import raftcache_orchestrator
from raftcache_orchestrator import Cluster, Failover, NoCluster, UsageError, temporary_cluster

from orchestrator import errors
from orchestrator.cli.dispatch import build_parser, find_command
from orchestrator.cli.registry import GROUPS
from orchestrator.hosting.lifecycle import link_control
from orchestrator.testing import RaftCluster
from orchestrator.testing.pool import Shape
from raftcache import Client
from raftcache.protocol.fault_rules import FaultRule
from tests.support.paths import ROOT
from tests.support.waiting import BOUND_S, wait_until

pytest_plugins = ["orchestrator.testing"]

VERBS = [*GROUPS["fault injection"], *GROUPS["processes"]]
FAULTS = {
    "kill": (lambda cluster: cluster.kill("leader"), "start"),
    "stop": (lambda cluster: cluster.stop("leader"), "restart"),
    "pause": (lambda cluster: cluster.pause("leader"), "resume"),
    "partition": (lambda cluster: cluster.partition("leader|followers"), "heal"),
    "isolate": (lambda cluster: cluster.isolate("leader"), "heal"),
    "link": (lambda cluster: cluster.link("leader", "followers", drop=1), "heal"),
}
"""Each fault, as a call that replaces the leader, with a method that undoes it."""
PARAMETERS = {"no_wait": "wait", "only_in": "inward", "only_out": "outward", "ends": "first"}
"""The options of commands whose parameters have other names."""


@pytest.fixture
def cluster(raft_cluster):
    with Cluster.at(raft_cluster.folder / "cluster.yaml") as found:
        yield found


@pytest.fixture
def stopped(tmp_path):
    """A cluster that was never started."""
    (tmp_path / "cluster.yaml").write_text("nodes: 1\n")
    return Cluster.at(tmp_path / "cluster.yaml")


@pytest.mark.completeness
def test_every_command_for_faults_is_tested():
    assert {"faults", "disk", *FAULTS, *(undo for _, undo in FAULTS.values())} == set(VERBS)


@pytest.mark.completeness
@pytest.mark.parametrize("verb", VERBS)
def test_every_option_of_a_fault_is_a_parameter(verb):
    """A script does its own timing, so it needs neither ``--for`` nor ``heal --no-wait``."""

    def options_of(verb):
        return {action.dest for action in build_parser(verb, find_command(verb))._actions}

    options = options_of(verb) - options_of("faults") - {"duration"}
    if verb not in {*FAULTS, "disk"}:
        options -= {"no_wait"}
    parameters = inspect.signature(getattr(Cluster, verb)).parameters

    assert {PARAMETERS.get(name, name) for name in options} <= set(parameters)
    assert getattr(RaftCluster, verb) is getattr(Cluster, verb)


@pytest.mark.processes
@pytest.mark.parametrize("verb", FAULTS)
def test_a_fault_replaces_the_leader_and_is_undone(verb, cluster):
    inject, undo = FAULTS[verb]
    cache = cluster.client(timeout=BOUND_S, codec="str")
    cache.set("fault", verb)

    failover = inject(cluster)

    assert isinstance(failover, Failover)
    assert failover.leader in set(cluster.nodes) - set(failover.nodes)
    assert len(failover.nodes) == 1
    assert bool(cluster.faults()) == (undo == "heal")
    assert cache.get("fault") == verb
    assert getattr(cluster, undo)(*failover.nodes) == (None if undo == "heal" else failover.nodes)
    assert cluster.wait("ready").ready
    assert cluster.faults() == []


@pytest.mark.processes
def test_a_fault_of_the_gateway_is_undone_without_naming_it(cluster, raft_cluster):
    assert raft_cluster.redis_url

    for inject, undo in ((cluster.pause, cluster.resume), (cluster.kill, cluster.start)):
        inject("gateway")
        assert undo() == ["gateway"]


@pytest.mark.processes
def test_a_failover_names_a_leader_that_is_elected_late(cluster, monkeypatch):
    inject = link_control.inject
    monkeypatch.setattr(link_control, "inject", lambda *given, **_: inject(*given, wait=False))

    failover = cluster.isolate("leader")

    assert failover.changed
    assert failover.after_ms > 0


@pytest.mark.processes
def test_link_takes_its_values_as_keywords_or_as_a_rule(cluster):
    link = partial(cluster.link, "n1", "n2", one_way=True, wait=False)
    link(delay_ms=2, types=["appendentries"])
    [fault] = cluster.faults()
    cluster.heal()

    link(FaultRule(peer="", direction="out", delay_ms=2, types=("AppendEntries",)))

    assert cluster.faults() == [fault]
    assert "AppendEntries" in fault


@pytest.mark.processes
def test_leaving_a_block_keeps_a_cluster_that_it_did_not_create(cluster, raft_cluster):
    for borrowed in (cluster, raft_cluster.cluster, raft_cluster):
        with borrowed:
            cache = borrowed.client(timeout=BOUND_S)
            cache.incr("blocks")
        with pytest.raises(ValueError, match="closed"):
            cache.get("blocks")

    assert raft_cluster.client(timeout=BOUND_S).get("blocks") == b"3"
    assert (cluster.nodes, cluster.endpoints) == (raft_cluster.nodes, raft_cluster.endpoints)


@pytest.mark.processes
def test_a_temporary_cluster_ends_only_with_its_own_block(monkeypatch):
    monkeypatch.setenv("RAFTCACHE_KEY", "/the/credential/of/another/cluster")

    def script():
        with temporary_cluster(nodes=1) as cluster:
            folders.append(cluster.paths.state.parent)
            with cluster:
                cluster.client(timeout=BOUND_S).set("key", "kept")
            raise KeyError(cluster.client(timeout=BOUND_S).get("key"))

    folders = []
    with pytest.raises(KeyError, match="kept"):
        script()
    assert not folders[0].exists()


@pytest.mark.processes
def test_a_block_undoes_only_its_own_fault_of_a_process(cluster):
    node = cluster.followers[0]
    with cluster.pause(node):
        with pytest.raises(KeyError), cluster.kill(node), cluster.stop(node):
            raise KeyError
        assert cluster.status().node(node).state == "paused"

    assert cluster.wait("ready").ready


@pytest.mark.processes
def test_a_delay_that_writes_do_not_wait_for_causes_a_warning(cluster, raft_cluster):
    with pytest.warns(
        UserWarning, match="durability: os.*use storage: {durability: fsync}"
    ) as seen:
        cluster.disk("n1", delay_ms=1)
    assert seen[0].filename == __file__
    cluster.heal()

    with warnings.catch_warnings(action="error"):
        with pytest.raises(UserWarning, match=r'mark.raft_cluster\(durability="fsync"\)'):
            raft_cluster.disk("n1", delay_ms=1)
        assert not cluster.faults()
        raft_cluster.disk("one-follower", full=True)


@pytest.mark.processes
@pytest.mark.filterwarnings("ignore:with durability")
def test_replaced_faults_return_after_a_block(cluster, raft_cluster):
    cluster.link("n1", "n2", delay_ms=1)
    cluster.disk("n1", delay_ms=1)
    before = cluster.faults()

    with cluster.link("n1", "n2", delay_ms=2), cluster.disk("n1", delay_ms=2):
        assert set(cluster.faults()).isdisjoint(before)

    assert cluster.faults() == before
    cluster.heal("n2")
    assert cluster.faults()
    raft_cluster.reset()
    assert cluster.faults() == []


@pytest.mark.processes
def test_without_a_block_a_fault_replaces_others_for_good(cluster):
    first, second = cluster.followers
    cluster.isolate(first)
    cluster.partition(f"{first}|{second}")

    cluster.heal(second)

    assert cluster.faults() == []


@pytest.mark.processes
def test_a_failover_is_plain_data_and_serves_one_block(cluster):
    failover = cluster.link("n1", "n2", delay_ms=1)
    copy = pickle.loads(pickle.dumps(failover))  # noqa: S301 - our own
    assert copy == failover == Failover(**msgspec.to_builtins(failover))
    cluster.link("n1", "n3", delay_ms=1)

    with failover as entered:
        assert entered is failover

    assert {"n3" in line for line in cluster.faults()} == {True}
    for spent in (failover, copy):
        with pytest.raises(UsageError, match="inject a new fault"), spent:
            pass


@pytest.mark.processes
def test_changed_members_do_not_reach_the_next_test(request):
    pool = request.getfixturevalue("_raft_cluster_pool")
    cluster = pool.take(Shape(nodes=1))

    assert cluster.add() == "n2"
    assert cluster.transfer("n2") == "n2"
    assert cluster.remove("followers") == ["n1"]
    assert cluster.scale(1) == ["n2"]
    assert os.environ["RAFTCACHE_ENDPOINTS"] == cluster.endpoint("n2")

    pool.give_back(Shape(nodes=1), cluster)
    assert not cluster.folder.exists()


@pytest.mark.processes
def test_a_failed_script_leaves_logs_and_a_note_but_no_zombie(tmp_path):
    settings = {"cluster": "shop", "gateway": {"redis": "auto", "http": "auto"}}
    before = dict(os.environ)

    def script():
        with temporary_cluster(1, settings=settings, logs=tmp_path / "logs") as cluster:
            assert os.environ == before
            with pytest.raises(LookupError, match=r"cluster\.environment"):
                Client.local(tmp_path)
            raise KeyError(cluster.state, cluster.environment)

    with pytest.raises(KeyError) as caught:
        script()

    state, environment = caught.value.args
    assert environment["RAFTCACHE_JOB_URL"] == f"{environment['RAFTCACHE_REDIS_URL']}/15"
    assert environment["RAFTCACHE_HTTP_URL"] == state.gateway_url
    assert "n1" in caught.value.__notes__[0]
    assert (tmp_path / "logs/n1.log").read_text()
    assert not psutil.pid_exists(state.supervisor.pid)


FORKING_SCRIPT = """
import os, sys
from raftcache_orchestrator import temporary_cluster

with temporary_cluster(1, logs=sys.argv[1]) as cluster:
    if not os.fork():
        sys.exit()
    os.wait()
    if os.fork():
        print(cluster.leader, cluster.paths.state.parent, flush=True)
    sys.stdin.read()
"""


@pytest.mark.processes
def test_a_cluster_ends_with_its_script_and_not_with_forked_children(tmp_path):
    command = [sys.executable, "-c", FORKING_SCRIPT, tmp_path]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, cwd=ROOT, stdin=pipe, stdout=pipe, text=True) as script:
        _, folder = script.stdout.readline().strip().split(" ", 1)
        script.kill()
        wait_until(lambda: not Path(folder).exists())

    assert (tmp_path / "n1.log").read_text()


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ("raft: {}", "expected sections"),
        ({"nodes": 5}, "leave out `nodes`"),
        ({"raft": {"heartbeet": "1s"}}, "^settings: .*heartbeat"),
        ({"limits": 5}, "^settings: .*limits"),
        ({"cache": {"never_evict": {15}}}, "is not allowed"),
    ],
)
def test_invalid_settings_are_refused(settings, message, tmp_path):
    with pytest.raises(errors.OrchestratorError, match=message):
        temporary_cluster(settings=settings, logs=tmp_path / "logs").__enter__()

    assert not (tmp_path / "logs").exists()


def test_a_cluster_that_does_not_run_says_how_to_start_it(stopped):
    for call in (stopped.client, stopped.wait_ready, stopped.kill_leader, lambda: stopped.leader):
        with pytest.raises(NoCluster) as caught:
            call()
        assert f"--file {stopped.paths.file} up" in caught.exconly()


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda cluster: cluster.wait("elected"), "leader, ready, caught-up"),
        (lambda cluster: cluster.kill(["n1", "n2"]), r"kill\('n1', 'n2'\)"),
        (lambda cluster: cluster.isolate("n1", inward=False, outward=False), "no link"),
        (lambda cluster: cluster.link("n1", "n2"), "which fault"),
        (lambda cluster: cluster.link("n1", "n2", 0.5), "drop=0.1"),
        (lambda cluster: cluster.link("n1", "n2", drop=10), "<= 1.0 - at `drop`"),
        (lambda cluster: cluster.link("n1", "n2", drop=1, types=["Vote"]), "RequestVote"),
        (lambda cluster: cluster.disk("n1"), "which fault"),
        (lambda cluster: cluster.disk("n1", delay_ms=-1), "delay_ms"),
        (lambda cluster: cluster.disk("n1", delay_ms=float("nan")), "delay_ms"),
        (lambda cluster: cluster.disk("n1", full="no"), "full"),
        (lambda cluster: cluster.add(2), "name must be a str"),
        (lambda cluster: cluster.add(seconds="1s"), "seconds must be a number"),
        (lambda cluster: cluster.remove(), "which nodes"),
        (lambda cluster: cluster.transfer(["n1"]), "each node as a str"),
        (lambda cluster: cluster.scale(0), "from 1 to 25"),
        (lambda _: temporary_cluster(logs=True).__enter__(), "path of a folder"),
        (lambda cluster: temporary_cluster(logs=cluster.paths.file).__enter__(), "writable"),
        (lambda _: temporary_cluster(nodes=0).__enter__(), "from 1 to 25"),
        (lambda _: temporary_cluster(nodes="3").__enter__(), "from 1 to 25"),
    ],
)
def test_invalid_arguments_are_refused(call, message, stopped):
    with pytest.raises(UsageError, match=message):
        call(stopped)


def test_a_clone_has_the_same_errors_under_both_names():
    public = {
        name: getattr(raftcache_orchestrator, name) for name in raftcache_orchestrator.__all__
    }

    assert public["Cluster"] is RaftCluster.__base__
    assert public["TryAgain"] is errors.TryAgain
    assert dir(raftcache_orchestrator) == sorted(public)


@pytest.mark.processes
def test_importing_the_package_does_not_import_the_cluster():
    program = "import sys, raftcache_orchestrator; sys.exit('zmq' in sys.modules)"

    subprocess.run([sys.executable, "-c", program], cwd=ROOT, check=True)
