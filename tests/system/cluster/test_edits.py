"""`up` applies the edits of cluster.yaml where that is safe, and keeps the speed of a cluster."""

import json
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import msgspec
import pytest
import yaml

from orchestrator import Cluster, UsageError
from orchestrator.errors import Unfinished
from orchestrator.hosting import readiness
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.config.table import settings_as_text
from orchestrator.hosting.folder import node_settings
from orchestrator.hosting.lifecycle import link_control, process_control
from orchestrator.hosting.lifecycle.planning import stuck_nodes
from orchestrator.hosting.membership.effects import MembershipEffects
from orchestrator.hosting.supervision import gateway
from orchestrator.hosting.supervision.supervisor import Supervisor
from raftcache import Client
from raftcache.settings import shared_values
from tests.support.advice import follow_advice
from tests.support.shell import SMALL_LOG
from tests.support.waiting import BOUND_S, wait_until

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("checked_dry_runs")]

LIMIT = {"limits": {"value": "2MiB"}}
ALL_NODE_SETTINGS = yaml.safe_load("""
raft: {heartbeat: 200ms, election_timeout: 600ms-1s, detect_disconnects: false, read_lease: never}
storage: {durability: os, segment: 512KiB, snapshot_wal: 8MiB, snapshots_kept: 3, quick_start: true}
limits: {value: 2MiB, request: 3MiB, clients: 500, history: 16MiB}
cache: {max_bytes: 64MiB, eviction: allkeys-lru, never_evict: [3], max_job_percent: 40}
chaos: {enabled: true}
""")


def edit(shell, **settings):
    base = {"base_port": "auto", "storage": {"segment": "256KiB"}}
    (shell.folder / "cluster.yaml").write_text(yaml.safe_dump(base | settings))


def size_after_up(shell, *options):
    return len(shell.document("up", *options)["nodes"])


def cluster_of(shell):
    return Cluster.at(shell.folder / "cluster.yaml")


def stored_limits(shell):
    """Return ``limits.value`` in MiB, as the nodes would read it after a crash."""
    files = (shell.folder / ".cluster/run").glob("n?.json")
    return {json.loads(file.read_text())["limits"]["value_bytes"] >> 20 for file in files}


@contextmanager
def counting(shell):
    """Increment a counter during a block, and check every reply."""
    done = threading.Event()

    def count(cache):
        expected = cache.incr("counter")
        while not done.wait(0.01):
            expected += 1
            assert cache.incr("counter") == expected

    with Client.local(shell.folder, timeout=BOUND_S) as cache, ThreadPoolExecutor() as pool:
        counter = pool.submit(count, cache)
        try:
            yield
        finally:
            done.set()
        counter.result()


def test_up_adds_nodes_and_applies_every_node_setting_beside_a_client(shell):
    edit(shell, nodes=1, authentication=True)
    shell.document("up")
    edit(shell, nodes=3, authentication=True, **ALL_NODE_SETTINGS)
    status = shell.status("ok")
    assert "says nodes: 3, but the cluster has 1;\n  bin/cluster up" in status["size_edit"]
    assert [one["command"] for one in status["differences"]] == ["bin/cluster up"]
    plan = shell.document("up", "--dry-run")
    assert (plan["add"], plan["restart"]) == (2, ["n1"])

    with counting(shell):
        result = shell.document("up")
        assert (result["started"], result["restarted"]) == (["n2", "n3"], ["n1"])
        applied = {one["setting"] for one in result["applied"]}
        assert applied == {"nodes", *settings_as_text(shared_values(Spec()))} - {"users"}

        edit(shell, nodes=3, authentication=True)
        assert sorted(shell.document("up")["restarted"]) == ["n1", "n2", "n3"]

    pids = shell.pids()
    assert (shell.document("up")["outdated"], shell.pids()) == ([], pids)


def test_up_applies_users_to_all_processes_and_refuses_unknown_names(shell):
    def stored():
        files = [shell.folder / f".cluster/run/{name}.json" for name in ("n1", "n3", "gateway")]
        return [json.loads(file.read_text()).get("users") for file in files]

    settings = {"gateway": {"redis": "auto"}}
    edit(shell, nodes=1, users=[1234], **settings)
    shell.document("up")
    shell.document("scale", "3")
    assert stored() == [["1234"]] * 3
    before = shell.pids()

    edit(shell, users=["no-such-user"], **settings)
    for command in (["up"], ["restart", "--rolling"]):
        code, _, err = shell(*command)
        assert (code, "no user 'no-such-user'" in err) == (78, True)
    assert "no user 'no-such-user'" in shell.status("ok")["file_problem"]
    assert (shell.pids(), stored()) == (before, [["1234"]] * 3)

    edit(shell, **settings)
    assert len(shell.status("ok")["differences"]) == 4
    shell.document("up")
    after = shell.pids()
    assert all(after[name] != before[name] for name in ("n1", "n2", "n3", "gateway"))
    assert (stored(), shell.status("ok")["differences"]) == ([None] * 3, [])

    edit(shell, users=["no-such-user"], **settings)
    assert shell.document("down")["stopped"] == 3


def test_only_an_edit_adds_nodes_and_no_edit_removes_any(shell):
    assert size_after_up(shell, "--nodes", "1") == size_after_up(shell) == 1
    assert shell.status("ok")["size_edit"] == ""

    shell.document("down")
    edit(shell, nodes=2)
    assert "says nodes: 2" in shell("status")[1]
    assert size_after_up(shell) == 2

    edit(shell, nodes=1)
    assert size_after_up(shell) == 2
    assert "bin/cluster scale 1" in shell.status("ok")["size_edit"]

    for nodes, command in enumerate(("remove n2", "scale 1", "up --nodes 1"), 3):
        edit(shell, nodes=nodes)
        shell.document(*command.split())
        assert size_after_up(shell) == 1, command


def test_up_only_warns_if_the_folder_does_not_tell_whether_nodes_was_edited(shell):
    edit(shell, nodes=1)
    shell.document("up")
    state = shell.remembered()
    del state["nodes_in_file"], state["is_size_intended"]
    (shell.folder / ".cluster/cluster.json").write_text(json.dumps(state))
    edit(shell, nodes=3)

    for _ in range(2):
        assert "bin/cluster scale 3" in shell.document("up")["warnings"][0]
        assert "bin/cluster scale 3" in shell.status("ok")["size_edit"]

    shell.document("scale", "1")
    assert shell.status("ok")["size_edit"] == ""


@pytest.mark.parametrize(
    ("settings", "more_edits", "advice"),
    [
        ({"nodes": 2}, {}, "restart --rolling"),
        ({"storage": {"durability": "memory"}}, {}, "restart --rolling"),
        ({}, {"restart": "never"}, "down && bin/cluster up"),
        ({"chaos": {"enabled": True}}, {}, "heal && bin/cluster restart --rolling"),
    ],
)
def test_up_names_the_command_instead_of_an_unsafe_restart(shell, settings, more_edits, advice):
    edit(shell, **settings)
    shell.document("up")
    pids = shell.pids()
    if "chaos" in settings:
        shell.document("link", *cluster_of(shell).followers, "--drop", "100%")
    edit(shell, **settings, **more_edits, **LIMIT)

    code, _, err = shell("up")

    assert (code, advice in err, shell.pids()) == (0, True, pids), err
    assert stored_limits(shell) == {1}
    follow_advice(shell, err)
    assert (shell.status("ok")["differences"], stored_limits(shell)) == ([], {2})


def test_python_is_warned_of_a_left_out_edit_which_a_restart_then_applies(shell):
    cluster = cluster_of(shell)
    cluster.up(nodes=1)
    edit(shell, **LIMIT)

    with pytest.warns(UserWarning, match=r"(?s)limits.value: not applied.*--file .*--rolling"):
        cluster.up()

    cluster.restart()
    assert cluster.up().left_out == []


@pytest.mark.parametrize(
    "arguments",
    [
        *({"nodes": nodes} for nodes in ("5", -1, 0, 26, 3.0, True)),
        *({"seconds": seconds} for seconds in ("5", -1, None, float("nan"))),
        {"wipe": "no"},
    ],
)
def test_python_checks_its_arguments_first(shell, arguments):
    with pytest.raises(UsageError, match=next(iter(arguments))):
        cluster_of(shell).up(**{"wipe": True} | arguments)

    assert not (shell.folder / ".cluster").exists()


def test_a_dry_run_names_what_would_be_lost_and_changes_nothing(shell):
    def files():
        found = (shell.folder / ".cluster").rglob("*")
        return {file: file.stat().st_mtime_ns for file in found}

    shell.document("up", "--nodes", "1")
    assert "would delete the cluster 'demo'" in shell("up", "--wipe", "--dry-run")[1]
    shell.document("down")
    edit(shell, base_port=shell.reserve_ports(), cache={"max_bytes": "1MiB"})
    before = files()

    plan = shell.document("up", "--dry-run")

    assert [step["action"] for step in plan["steps"]] == ["move", "start", "evict"]
    assert [change["setting"] for change in plan["changes"]] == ["base_port", "cache.max_bytes"]
    assert len(shell.document("up", "--dry-run", "--wipe", "--nodes", "5")["nodes"]) == 5
    assert files() == before


def test_the_dry_run_foretells_what_happens_to_a_paused_gateway_and_a_stopped_cluster(shell):
    """The fixture ``checked_dry_runs`` compares each `up` with its dry run."""
    served = {"nodes": 1, "gateway": {"redis": "auto"}}
    edit(shell, **served)
    shell.document("up")
    shell.document("pause", "gateway")
    assert "would resume the gateway" in shell("up", "--dry-run")[1]
    shell.document("up")

    shell.document("down")
    edit(shell, **served, **LIMIT, authentication=True)
    assert "limits.value: 2MiB (was 1MiB) to n1, the gateway" in shell("up", "--dry-run")[1]
    applied = shell.document("up")["applied"]
    assert [one["setting"] for one in applied] == ["authentication", "limits.value"]

    for wanted in ({"gateway": {"http": "auto"}}, {}):  # a restart, and a stop
        shell.document("pause", "gateway")
        edit(shell, nodes=1, **wanted, **LIMIT, authentication=True)
        shell.document("up")


def test_the_dry_run_foretells_the_restart_of_a_gateway_that_is_still_starting(shell, monkeypatch):
    edit(shell, nodes=1, gateway={"http": "auto"})
    shell.document("up")
    monkeypatch.setattr(gateway, "_read_report", lambda *_: None)
    monkeypatch.setattr(gateway, "is_answering", lambda *_: False)

    assert "would change nothing" in shell("up", "--dry-run")[1]
    edit(shell, nodes=1, gateway={"http": "auto", "redis": "auto"})
    assert "would restart the gateway" in shell("up", "--dry-run")[1]


def test_a_node_that_refuses_an_edit_gets_its_settings_back(shell, monkeypatch):
    shell.document("up")
    edit(shell, **LIMIT)
    to_sections = node_settings.to_sections

    def spoil_the_edit(settings):
        return to_sections(settings) | ({"unknown": 1} if settings.value_bytes >> 21 else {})

    monkeypatch.setattr(node_settings, "to_sections", spoil_the_edit)
    for command, is_down in ((["up"], False), (["restart", "--rolling"], False), (["up"], True)):
        if is_down:
            shell.document("kill", "n1")
        code, _, err = shell(*command)

        assert (code, "started again with the previous settings" in err) == (78, True), err
        assert (len(shell.status("ok")["differences"]), stored_limits(shell)) == (3, {1})


def test_a_short_wait_does_not_undo_an_edit(shell):
    shell.document("up")
    shell.document("down")
    edit(shell, **LIMIT)
    cluster = cluster_of(shell)

    with pytest.raises(Unfinished) as raised:
        cluster.up(seconds=0.001)

    assert "previous settings" not in raised.value.message
    assert (stored_limits(shell), cluster.up().restarted) == ({2}, [])


def test_added_and_replaced_nodes_start_with_an_edit_that_up_has_left_out(shell):
    storage = {"durability": "memory"}  # so that `up` restarts no node
    edit(shell, storage=storage)
    shell.document("up")
    edit(shell, storage=storage, **LIMIT)
    shell.document("up")

    shell.document("replace", "n2")
    shell.document("add")

    assert shell.document("up")["outdated"] == ["n1", "n3"]


def test_added_nodes_keep_the_timings_of_the_running_nodes(shell):
    edit(shell, nodes=1)
    shell.document("up")
    edit(shell, nodes=1, raft={"heartbeat": "1s", "election_timeout": "3s-5s"}, **LIMIT)
    shell.document("up")

    shell.document("add")

    n1, n2 = (node_settings.stored_settings(cluster_of(shell).paths, name) for name in ("n1", "n2"))
    assert n2 == msgspec.structs.replace(n1, value_bytes=2 << 20) != n1


def test_an_edit_cures_a_cluster_in_which_no_leader_lasts(shell, monkeypatch):
    monkeypatch.setattr(stuck_nodes, "STUCK_SECONDS", 1.0)
    edit(shell, chaos={"enabled": True})
    shell.document("up")
    shell.document("link", "all", "all", "--drop", "100%", "--type", "RequestVote", "--no-wait")
    shell.document("kill", "all", "--no-wait")
    process_control.start(cluster_of(shell).paths, wait=False)
    edit(shell, chaos={"enabled": True}, raft={"election_timeout": "1s-2s"})
    cured = []

    def restart_stuck(paths, name, *arguments):
        """End the fault with the last restart. A delay that outlasts the backoff takes too long."""
        cured.extend(restarted := process_control.restart_stuck(paths, name, *arguments))
        if len(cured) == 3:
            link_control.heal(paths, wait=False)
        return restarted

    monkeypatch.setattr("orchestrator.hosting.lifecycle.start.restart_stuck", restart_stuck)

    result = shell.document("up")

    assert (len(result["restarted"]), result["outdated"]) == (3, [])


def test_a_node_that_ends_with_its_old_settings_during_up_gets_the_new_ones(shell, monkeypatch):
    shell.document("up", "--nodes", "1")
    edit(shell, **LIMIT)
    look = stuck_nodes.StuckNodes.look

    def end_node(watch):
        monkeypatch.setattr(stuck_nodes.StuckNodes, "look", look)
        Supervisor(cluster_of(shell).paths).shut_down(["n1"])
        return look(watch)

    monkeypatch.setattr(stuck_nodes.StuckNodes, "look", end_node)

    assert (cluster_of(shell).up().restarted, stored_limits(shell)) == (["n1"], {2})


def test_two_commands_at_once_restart_each_node_once(shell):
    shell.document("up")
    edit(shell, **LIMIT)

    with shell.running("up", "--json") as first, shell.running("up", "--json") as second:
        results = [json.loads(process.communicate()[0]) for process in (first, second)]

    assert all("restarted" in result for result in results), results
    assert sorted(name for result in results for name in result["restarted"]) == ["n1", "n2", "n3"]


def test_a_node_that_another_command_restarts_has_not_failed_to_start(shell, monkeypatch):
    shell.document("up", "--nodes", "1")
    supervisor, failed = Supervisor(cluster_of(shell).paths), {}
    # supervisord takes an end within the first second for a failed start.
    wait_until(lambda: supervisor.children()["n1"].state == "RUNNING", "the node has started")
    shell.document("stop", "n1")
    wait_until(lambda: supervisor.children()["n1"].state == "EXITED", "the node has ended")

    monkeypatch.setattr(readiness, "RESTART_SECONDS", BOUND_S)
    readiness.find_unrecoverable(supervisor, ["n1"], failed)
    assert not failed

    monkeypatch.setattr(readiness, "RESTART_SECONDS", 0)
    readiness.find_unrecoverable(supervisor, ["n1"], failed)
    assert failed["n1"].words == "it was stopped (exit code 0)"


def test_status_names_every_edit_that_needs_a_full_restart(shell):
    shell.document("up", "--nodes", "1")
    edit(shell, restart="never", authentication=True, cluster="new", host="127.0.0.2")

    problem = shell.status("ok")["file_problem"]

    assert "write cluster: demo " in problem
    assert "write host: 127.0.0.1 " in problem
    assert "authentication:" in problem
    assert "restart: never" in problem


@pytest.mark.parametrize(
    ("owner", "step", "nodes"), [(MembershipEffects, "save", 4), (Supervisor, "shut_down", 3)]
)
def test_a_second_up_completes_an_interrupted_one(shell, monkeypatch, owner, step, nodes):
    shell.document("up")
    edit(shell, nodes=nodes, **LIMIT)
    original = getattr(owner, step)

    def interrupted(*arguments, **options):
        original(*arguments, **options)
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(owner, step, interrupted)
        assert shell("up")[0] == 130

    result = shell.document("up")
    assert (len(result["nodes"]), result["outdated"]) == (nodes, [])


def test_up_stops_no_further_node_after_another_has_died(shell, monkeypatch):
    shell.document("up")
    edit(shell, **LIMIT)

    def kill_restarted_node(operation, _view, name, *_):
        process_control.kill(operation.paths, [name], wait=False)
        patch.setattr(process_control, "MAJORITY_SECONDS_MAX", 0.1)

    with monkeypatch.context() as patch:
        patch.setattr(process_control, "_await_next_turn", kill_restarted_node)
        code, _, err = shell("up")

    assert (code, "too few other nodes" in err) == (75, True), err
    assert len(shell.document("up")["restarted"]) == 2


def test_slow_motion_lasts_until_down(shell):
    shell.document("up", "--nodes", "1", "--slow", "2")
    shell.document("kill", "n1", "--no-wait")
    (shell.folder / ".cluster/cluster.json").unlink()

    assert "slow motion is on" in shell("up")[1]
    assert "slow motion is on" in shell("status")[1]
    assert shell.status("ok")["nodes"][0]["status"]["settings"]["heartbeat_ms"] == 100
    code, _, err = shell("up", "--slow", "3")
    assert (code, "bin/cluster down && bin/cluster up --slow 3" in err) == (0, True)
    assert shell.status("ok")["slow"] == 2

    shell.document("down")
    assert "slow motion" not in shell("status")[1] + shell("up")[1]


def test_another_speed_is_applied_only_if_no_node_runs(shell):
    def heartbeats():
        return {node["status"]["settings"]["heartbeat_ms"] for node in shell.status("ok")["nodes"]}

    shell.document("up")
    shell.document("stop", "one-follower")
    assert "--slow 2 is not in force" in shell.document("up", "--slow", "2")["warnings"][-1]
    assert heartbeats() == {50}

    shell.document("stop", "all")
    assert shell.document("up", "--slow", "2")["slow"] == 2
    assert heartbeats() == {100}


def test_a_gateway_that_has_only_just_started_is_not_restarted(shell, monkeypatch):
    edit(shell, nodes=1, gateway={"redis": "auto"})
    apply_settings = gateway.apply_settings

    def apply_twice(*arguments, **options):
        apply_settings(*arguments, **options)
        apply_settings(*arguments, **options)

    monkeypatch.setattr(gateway, "apply_settings", apply_twice)
    code, _, err = shell("up")

    assert (code, "restarting the gateway" in err) == (0, False), err


def test_an_edit_stays_accepted_if_a_node_also_fails_with_its_previous_settings(shell):
    shell.document("up", "--nodes", "1")
    shell.document("down")
    edit(shell, **LIMIT)
    lock = shell.folder / ".cluster/nodes/n1/lock"
    lock.unlink()
    lock.mkdir()
    assert shell("up")[0] != 0
    lock.rmdir()

    shell.document("start")

    assert stored_limits(shell) == {2}


def test_a_recovery_leaves_an_edit_of_nodes_to_up(shell):
    edit(shell, nodes=2)
    shell.document("up")
    shell.document("set", "key", "kept")
    shell.document("down")
    shutil.rmtree(shell.folder / ".cluster/nodes/n2")
    edit(shell, nodes=3)

    shell.document("recover", "--yes")

    assert "the cluster has 2;\n  bin/cluster up" in shell.status("ok")["size_edit"]


def test_a_cluster_grows_after_a_node_with_its_own_name(shell):
    file = shell.folder / "cluster.yaml"
    rest = f"base_port: {shell.reserve_ports()}\n{SMALL_LOG}"
    file.write_text(f"nodes: 1\n{rest}")
    shell.document("up")
    shell.document("add", "east")
    shell.document("add", "west")
    file.write_text(f"nodes: 4\n{rest}")

    shell.document("up")

    assert {node["name"] for node in shell.remembered()["nodes"]} == {"n1", "east", "west", "n4"}
