"""`disk`, and the commands that wait for a node with an injected fault."""

import pytest

from orchestrator.admin.observe import start_progress
from orchestrator.errors import TryAgain
from orchestrator.hosting.cluster import Cluster
from orchestrator.hosting.lifecycle import disk_control, link_control, link_rules, process_control
from orchestrator.hosting.lifecycle.link_rules import change_rules
from orchestrator.hosting.lifecycle.stop import stop_cluster
from orchestrator.hosting.membership.commands import begin
from raftcache import NoSpace
from tests.support.shell import BOUND_S, SMALL_LOG, cluster_in
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes

YAML = "base_port: auto\nchaos: {enabled: true}\n"
SLOW = {"delay_ms": 5, "full": False}


@pytest.fixture(scope="module")
def shell(tmp_path_factory):
    with cluster_in(tmp_path_factory.mktemp("disks"), YAML) as shell:
        yield shell


@pytest.fixture
def cluster(shell):
    found = Cluster.at(shell.folder / "cluster.yaml")
    found.up(seconds=BOUND_S)
    yield found
    (shell.folder / "cluster.yaml").write_text(YAML)
    shell("heal")


def test_faults_overlap_and_outlast_a_replacement(shell, cluster):
    shell.document("disk", "n1,n2", "--delay", "5ms")
    assert shell.document("disk", "n2", "--full", "--for", "1ms")["disks"]["n2"]["full"]
    assert shell.document("faults")["disks"] == {"n1": SLOW, "n2": SLOW}
    assert shell.document("heal", "n1")["mended"]["disks"] == {"n1": SLOW}
    cluster.wait("ready", seconds=BOUND_S)

    shell.document("replace", "n2")

    code, out, _ = shell("status")
    assert code != 0
    assert "disk of n2: delay 5 ms" in out


def full_disks(cluster):
    return {name for name, status in cluster.status().reported.items() if status.disk.is_short}


def test_a_full_disk_is_in_force_exactly_within_its_block(cluster):
    with cluster.client(timeout=BOUND_S) as client:
        for number in range(3):
            client.set(f"before/{number}", "value")
            with cluster.disk("all", full=True), pytest.raises(NoSpace):
                client.set(f"within/{number}", "value")
            client.set(f"after/{number}", "value")


@pytest.mark.parametrize("end", ["heal", "heal n1", "heal all", "disk n1 --delay 1ms"])
def test_commands_return_when_the_node_has_measured_its_disk(shell, cluster, end):
    shell.document("disk", "n1", "--full")
    assert full_disks(cluster) == {"n1"}

    shell.document(*end.split())
    assert not full_disks(cluster)


def test_a_log_that_had_no_room_has_room_after_the_block(tmp_path):
    with cluster_in(tmp_path, YAML + SMALL_LOG) as small:
        cluster = Cluster.at(small.folder / "cluster.yaml")

        def has_no_room():
            return cluster.status().reported["n3"].disk.is_full

        def fills_log():
            client.set("key", bytes(50_000))
            return has_no_room()

        with (
            cluster.client(timeout=BOUND_S) as client,
            cluster.disk("n3", delay_ms=200),
        ):
            cluster.transfer("n1")
            with cluster.disk("n3", full=True):
                wait_until(fills_log, "the log of n3 has used up its reserved space")
            assert not has_no_room()


def test_a_stalled_sync_does_not_hide_a_full_disk(cluster):
    cluster.disk("n3", delay_ms=60_000, wait=False)
    with cluster.client(timeout=BOUND_S) as client:
        client.set("stalls", "the log of n3")

    cluster.disk("n3", delay_ms=60_000, full=True)

    assert full_disks(cluster) == {"n3"}


def test_only_a_change_of_free_space_is_awaited(shell, cluster, monkeypatch):
    awaited = []
    monkeypatch.setattr(link_rules, "_still_measuring", lambda _, names: awaited.extend(names))
    for words in ("disk n1 --delay 1ms", "heal", "disk n1 --full --no-wait", "heal --no-wait"):
        shell.document(*words.split())
    assert not awaited

    cluster.disk("n2", full=True)
    cluster.disk("n3", full=True)
    cluster.heal("n2")
    assert awaited == ["n2", "n3", "n2"]


def test_up_names_the_faults_that_it_leaves_in_force(shell, cluster):
    assert shell.document("up")["faults"] is None
    said = shell("disk", "n3", "--full")[1]
    assert "a full leader refuses new data" in said
    assert "space that its log has reserved" in said
    cluster.link("n1", "n2", delay_ms=1)
    cluster.link("n2", "clients", delay_ms=2)
    lines = cluster.faults()
    cluster.stop("all")

    for words in (["up", "--dry-run"], ["up"]):
        code, out, _ = shell(*words)
        assert code == 0
        for line in [*lines, "bin/cluster heal"]:
            assert line in out
    faults = shell.document("up")["faults"]
    assert faults["disks"]["n3"]["full"]
    assert faults.items() <= shell.document("faults").items()


@pytest.mark.parametrize("durability", ["os", "fsync"])
def test_a_scenario_warns_of_a_delay_that_writes_do_not_wait_for(shell, durability):
    (shell.folder / "slow.yaml").write_text(
        f"cluster: {{storage: {{durability: {durability}}}}}\n"
        "steps: [{at: 0s, disk: n1, delay: 1ms}]"
    )

    err = shell("chaos", "run", "slow.yaml", "--dry-run")[2]

    assert ("writes do not wait" in err) == (durability == "os")


@pytest.mark.usefixtures("cluster")
def test_bad_values_change_nothing(shell):
    for words in ("n1", "n1 --delay 0ms", "n1 --delay 2m", "n1,n9 --full", "gateway --full"):
        assert shell("disk", *words.split())[0] == 64
    assert not shell.document("faults")["disks"]


@pytest.mark.usefixtures("cluster")
def test_a_fault_without_effect_is_refused(shell, monkeypatch):
    monkeypatch.setattr(disk_control, "MEMORY", "fsync")
    assert "durability: memory" in shell("disk", "n2", "--full")[2]
    assert not shell.document("faults")["disks"]


def test_heal_ends_a_fault_before_it_waits_for_the_answer_of_a_node(cluster, monkeypatch):
    cluster.disk("n1,n2", delay_ms=5)
    read_links, listed = link_control.read_links, []

    def record(paths, *selectors):
        listed.append(list(link_control.FaultFile(paths).faults.disk_rules()))
        return read_links(paths, *selectors)

    monkeypatch.setattr(link_control, "read_links", record)

    assert link_control.heal(cluster.paths, ["n1"]).has_ended_faults
    assert link_control.heal(cluster.paths).has_ended_faults
    assert listed == [["n2"], []]


def test_replace_gives_up_under_a_lasting_fault(shell, cluster, monkeypatch):
    monkeypatch.setattr(start_progress, "STALLED_SECONDS", 0)
    cluster.transfer("n1")
    cluster.disk("n3", full=True)

    code, _, err = shell("replace", "n3")

    assert code != 0
    assert "under an injected fault" in err
    assert "bin/cluster heal" in err


def test_replace_outlasts_a_timed_fault(cluster, monkeypatch):
    monkeypatch.setattr(start_progress, "STALLED_SECONDS", 0)
    plan = link_control.plan_isolation(link_control.read_links(cluster.paths).candidates, ["n3"])
    link_control.inject(cluster.paths, plan, fault_id="timed")
    notes = []

    def undo_after_a_wait(line):
        if any("injected faults" in note for note in notes):
            change_rules(cluster.paths, lambda faults: faults.without("timed"))
        notes.append(line)

    with begin(cluster.paths, "replace", undo_after_a_wait) as operation:
        operation.replace(["n3"])

    assert not cluster.faults()


def test_start_does_not_wait_for_a_node_that_a_link_keeps_behind(cluster):
    cluster.transfer("n1")
    cluster.kill("n3")
    cluster.link("n1,n2", "n3", delay_ms=60_000)
    process_control.start(cluster.paths, ["n3"], wait=False)
    wait_until(lambda: cluster.status().node("n3").state == "behind")

    assert cluster.start(seconds=1) == []


def test_a_stalled_start_names_the_fault_and_keeps_the_edit(shell, cluster, monkeypatch):
    cluster.kill("n3", wait=False)
    shell.document("disk", "n3", "--delay", "1m")
    (shell.folder / "cluster.yaml").write_text(YAML + "storage: {segment: 2MiB}\n")

    with monkeypatch.context() as patch:
        patch.setattr(start_progress, "STALLED_SECONDS", 0)
        with pytest.raises(TryAgain, match="disk of n3: delay 60000 ms") as raised:
            cluster.up()
        assert "previous settings" not in raised.value.message
        with pytest.raises(TryAgain, match="disk of n3"):
            cluster.start()

    cluster.heal()
    assert cluster.start(seconds=BOUND_S) == []
    wait_until(lambda: cluster.status().ready)


def test_down_heals_the_disks_first(shell, cluster):
    shell.document("disk", "all", "--delay", "1m")
    shell("set", "key", "value", "--timeout", "100ms")

    assert stop_cluster(cluster.paths).killed == 0
