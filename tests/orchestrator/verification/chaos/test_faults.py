"""How steps inject and undo faults on a real cluster, also when they overlap."""

import os
import random
import shutil
import signal

import pytest

from orchestrator.admin.links import cuts_around, describe_faults
from orchestrator.errors import NoQuorum, TryAgain, UsageError
from orchestrator.hosting import selection
from orchestrator.hosting.folder.fault_file import FaultFile
from orchestrator.hosting.folder.state import locked
from orchestrator.hosting.lifecycle import link_rules, process_control
from orchestrator.hosting.supervision.supervisor import Supervisor
from orchestrator.hosting.temporary import TemporaryCluster
from orchestrator.verification.chaos.injection import targets
from orchestrator.verification.chaos.injection.damaged_nodes import ONLY_TEMPORARY, DamagedNodes
from orchestrator.verification.chaos.injection.faults import FaultInjector
from orchestrator.verification.chaos.injection.file_damage import damage_file
from orchestrator.verification.chaos.injection.record import whole_ms_now
from orchestrator.verification.chaos.parser import parse_scenario
from orchestrator.verification.chaos.reporting.analysis import count_injected
from orchestrator.verification.chaos.reporting.descriptions import (
    describe,
    describe_course,
    describe_end,
)
from orchestrator.verification.chaos.reporting.html_report import ends_leadership
from orchestrator.verification.chaos.scenario import ScheduledStep
from raftcache.monitoring.health.disks import describe_disk_rule
from raftcache.storage.wal_format import SECTOR_BYTES, decode_segment_header
from raftcache.storage.wal_reader import scan_segment
from tests.support.waiting import BOUND_S, wait_until

pytestmark = pytest.mark.processes

NAMES = ["n1", "n2", "n3"]


@pytest.fixture(scope="module")
def site():
    with TemporaryCluster(shape="storage: {durability: os}\n", signals=False) as site:
        site.up()
        yield site


@pytest.fixture
def cluster(site):
    return site.cluster


@pytest.fixture
def faults(site, cluster, monkeypatch):
    monkeypatch.setattr(selection, "LEADER_SECONDS_MAX", BOUND_S)
    monkeypatch.setattr(link_rules, "REQUEST_SECONDS", BOUND_S)
    injector = FaultInjector(cluster, random.Random(1), damaged_nodes=DamagedNodes(site))
    yield injector
    monkeypatch.undo()
    injector.heal(BOUND_S)
    assert not FaultFile(cluster.paths).faults


def fire(faults, text):
    [step] = parse_scenario(f"steps: [{{at: 0s, {text}}}]".encode(), nodes=4).steps
    return faults.fire(ScheduledStep(0, step))


def undo(faults, fault):
    """Let the faults end that last for a millisecond."""
    wait_until(lambda: faults.undo_due() or fault.undone_ms or fault.skipped, "the fault ends")


def state_of(cluster, name):
    return cluster.status().node(name).state


def await_links(cluster, *, cuts=frozenset(), others=()):
    def is_reported():
        view = cluster.status()
        found = (view.links.cuts, describe_faults(view.links))
        return len(view.statuses) == len(view.running) and found == (cuts, list(others))

    wait_until(is_reported, "the nodes report these faults")


def test_fault_records_the_nodes_selected_at_injection(faults, cluster):
    before = cluster.wait("ready", seconds=BOUND_S)

    fault = fire(faults, "kill: leader")

    assert (fault.targets, fault.leader, fault.term) == (
        [before.leader],
        before.leader,
        before.term,
    )
    assert state_of(cluster, before.leader) == "killed"


def test_faults_of_disks_combine_and_end_separately(faults, cluster):
    def rules():
        replies = link_rules.read_rules(cluster.paths)[1]
        return [describe_disk_rule(replies[name]["disk"]) for name in NAMES]

    full = fire(faults, "disk: 'n1,n2', full: true")
    slow = fire(faults, "disk: n2, delay: 5ms, for: 1ms")
    assert rules() == ["full", "full, delay 5 ms", ""]
    assert describe(slow).startswith("disk n2: delay 5 ms")
    assert (slow.is_redundant, fire(faults, "disk: n1, full: true").is_redundant) == (False, True)

    undo(faults, slow)
    fire(faults, "heal: n1")
    assert rules() == ["", "full", ""]
    assert describe_end(slow) == "healed: the disk of n2 (delay 5 ms); other faults remain: n2"

    faults.undo(full)
    assert rules() == ["", "", ""]
    assert [words for _, words in describe_course(full)] == [
        "healed: the disk of n1 (full)",
        "healed: the disk of n2 (full)",
    ]


def test_a_transfer_to_the_leader_is_neither_a_fault_nor_a_skipped_step(faults):
    fault = fire(faults, "transfer: leader")

    assert (fault.skipped, count_injected([fault]), ends_leadership(fault)) == ("", 0, False)
    assert describe(fault) == f"transfer to {fault.leader}, which leads already"


@pytest.mark.parametrize(
    ("lasting", "short", "state", "words"),
    [
        ("kill", "kill", "killed", "the kill of n2 has ended; n2 stays down"),
        ("stop", "pause", "stopped", "the pause of n2 has ended; n2 stays down"),
        ("pause", "pause", "paused", "the pause of n2 has ended; n2 stays paused"),
        ("pause", "kill", "paused", "the kill of n2 has ended; n2 stays paused"),
    ],
)
@pytest.mark.parametrize("is_short_first", [False, True])
def test_node_keeps_the_state_of_the_fault_that_lasts_longer(
    faults, cluster, lasting, short, state, words, is_short_first
):
    steps = [f"{lasting}: n2", f"{short}: n2, for: 1ms"]
    fired = {text: fire(faults, text) for text in (steps[::-1] if is_short_first else steps)}

    undo(faults, fired[steps[1]])

    assert [fault.skipped for fault in faults.faults] == ["", ""]
    assert (state_of(cluster, "n2"), describe_end(fired[steps[1]])) == (state, words)
    assert fired[steps[0]].undone_ms is None
    faults.undo_due()
    is_covered = not is_short_first and (lasting, short) != ("pause", "kill")
    assert [fired[text].is_redundant for text in steps] == [False, is_covered]
    faults.undo_all()
    cluster.wait("ready", seconds=BOUND_S)


def test_pause_lasts_although_its_node_crashes(faults, cluster):
    pause = fire(faults, "pause: n2")
    first = cluster.status().node("n2")

    # supervisord gives up on a program that has often ended within its first second.
    wait_until(lambda: cluster.status().node("n2").supervisor == "RUNNING")
    os.kill(first.pid, signal.SIGKILL)

    def is_paused_again():
        faults.undo_due()
        node = cluster.status().node("n2")
        return node.state == "paused" and node.pid != first.pid

    wait_until(is_paused_again, "supervisord's new process is paused")
    assert pause.undone_ms is None


def test_a_start_ends_the_kill_so_that_its_undo_leaves_a_later_kill_alone(faults, cluster):
    first = fire(faults, "kill: n2, for: 1ms")
    start = fire(faults, "start: down")
    cluster.kill("n2", wait=False)

    faults.undo_due()

    assert first.undone_ms == start.at_ms
    assert state_of(cluster, "n2") == "killed"


@pytest.mark.parametrize(
    ("step", "command"), [("kill: n2", "start"), ("pause: n2", "resume"), ("isolate: n2", "heal")]
)
def test_fault_ends_when_a_command_ends_it(faults, cluster, step, command):
    fault = fire(faults, step)
    before_ms = whole_ms_now()
    getattr(cluster, command)()
    after_ms = whole_ms_now()

    faults.undo_due()

    assert before_ms <= fault.undone_ms <= after_ms


def test_faults_of_a_node_end_when_it_is_removed(faults, cluster):
    cluster.wait("ready", seconds=BOUND_S)
    assert fire(faults, "add: n4").targets == ["n4"]
    fired = [fire(faults, step) for step in ("isolate: n4", "pause: n4")]
    cluster.wait("leader", seconds=BOUND_S)

    with faults.undoing_in_time():
        assert fire(faults, "remove: n4").targets == ["n4"]
        wait_until(lambda: all(fault.undone_ms for fault in fired), "the faults end")

    assert describe_end(fired[1]) == "the pause of n4 has ended"
    await_links(cluster)


def test_faults_of_links_combine_and_outlast_restarts(faults, cluster):
    fire(faults, "link: n1 n2, delay: 2ms")
    loss = fire(faults, "link: n1 n2, drop: 1%, for: 1ms")
    fire(faults, "isolate: n3")
    split = fire(faults, "partition: 'n1|n2', for: 1ms")
    await_links(cluster, cuts=cuts_around(NAMES, NAMES), others=["n1 <-> n2: 1 % lost, 2 ms late"])

    fire(faults, "kill: all")
    undo(faults, split)
    fire(faults, "start: all")

    await_links(cluster, cuts=cuts_around(["n3"], NAMES), others=["n1 <-> n2: 2 ms late"])
    assert loss.undone_ms is not None


def test_fault_of_links_begins_when_a_node_applies_it(faults):
    fire(faults, "kill: n2")
    never = fire(faults, "link: n2 clients, drop: 1%, for: 1ms")
    late = fire(faults, "link: n2 clients, delay: 1ms")
    undo(faults, never)

    start = fire(faults, "start: n2")
    wait_until(lambda: faults.undo_due() or late.at_ms > start.at_ms, "n2 confirms the fault")

    assert (never.skipped, never.undone_ms) == ("no node that had to apply it was running", None)


def test_faults_end_while_a_command_holds_the_lock_of_the_cluster(faults, cluster):
    fired = [fire(faults, f"{step}, for: 1ms") for step in ("isolate: n1", "pause: n2", "kill: n3")]

    with locked(cluster.paths, "add"), faults.undoing_in_time():
        wait_until(lambda: all(fault.undone_ms for fault in fired), "all faults end")
        cluster.wait("ready", seconds=BOUND_S)


@pytest.mark.parametrize("action", ["kill", "pause", "restart"])
def test_undo_is_registered_before_the_fault_is_injected(faults, cluster, monkeypatch, action):
    """Ctrl-C may come at any point of the injection."""
    inject = process_control.inject

    def interrupted(*arguments):
        inject(*arguments)
        raise KeyboardInterrupt

    monkeypatch.setattr(process_control, "inject", interrupted)
    with pytest.raises(KeyboardInterrupt):
        fire(faults, f"{action}: n2")

    faults.undo_all()

    cluster.wait("ready", seconds=BOUND_S)


def test_all_faults_are_undone_despite_a_failing_undo(faults, cluster, monkeypatch):
    def refuse(*_):
        raise TryAgain("supervisord does not answer")

    fire(faults, "pause: n1")
    fire(faults, "kill: n2")
    monkeypatch.setattr(Supervisor, "start_program", refuse)

    with pytest.raises(TryAgain):
        faults.undo_all()

    assert state_of(cluster, "n1") != "paused"


def test_a_step_that_fits_no_node_does_nothing_and_says_why(faults, monkeypatch):
    monkeypatch.setattr(targets, "MAJORITY_SECONDS_MAX", 0.0)
    fire(faults, "kill: all")
    reasons = {
        "kill: leader": "there is no leader now",
        "transfer: n1": "n1 is killed",
        "resume: paused": "no node is paused now",
        "kill: random(3)": "random(3) selects 3 nodes, but only 0 match",
    }

    fired = {text: fire(faults, text) for text in reasons}

    assert {text: fault.skipped for text, fault in fired.items()} == reasons
    assert not any(fault.targets for fault in fired.values())


@pytest.mark.parametrize(
    ("actions", "listed"),
    [
        ("kill stop pause", ["killed", "stopped", "paused"]),
        ("kill pause resume", ["killed"]),
        ("pause kill start", []),
        ("kill pause restart", []),
    ],
)
@pytest.mark.parametrize("by_command", [False, True])
def test_commands_and_steps_overlap_in_the_same_way(faults, cluster, actions, listed, by_command):
    for action in actions.split():
        if by_command:
            getattr(cluster, action)("n2")
        else:
            assert not fire(faults, f"{action}: n2").skipped

    assert [fault.state for fault in FaultFile(cluster.paths).faults.processes] == listed
    assert ("n2" in cluster.status().running) == (not listed)


def test_a_stop_command_outlasts_a_timed_kill(faults, cluster):
    kill = fire(faults, "kill: n2, for: 1ms")
    cluster.stop("n2", wait=False)

    undo(faults, kill)

    assert state_of(cluster, "n2") == "stopped"
    assert describe_course(kill) == [(kill.undone_ms, "the kill of n2 has ended; n2 stays down")]


@pytest.mark.parametrize("by_command", [False, True])
def test_selector_waits_for_a_leader_that_answers_late(faults, cluster, monkeypatch, by_command):
    observe, views = selection.observe, []

    def without_the_first_answers(paths, state, prober, seconds):
        with monkeypatch.context() as patch:
            if len(views) < 3:
                patch.setattr(type(prober), "statuses", lambda *_: {})
            views.append(observe(paths, state, prober, seconds))
        return views[-1]

    monkeypatch.setattr(selection, "observe", without_the_first_answers)

    paused = (
        cluster.pause("followers").nodes if by_command else fire(faults, "pause: followers").targets
    )

    assert sorted([*paused, views[-1].leader]) == NAMES


def test_followers_are_not_guessed_while_the_leader_may_be_paused(faults, cluster, monkeypatch):
    monkeypatch.setattr(targets, "MAJORITY_SECONDS_MAX", 0.0)
    fire(faults, "pause: all")

    assert "`followers` can't be resolved" in fire(faults, "kill: followers").skipped
    for command in (cluster.kill, cluster.restart, cluster.isolate, cluster.heal):
        with pytest.raises(NoQuorum, match="no answer from n1, n2 and n3"):
            command("one-follower")


def test_fault_ends_for_each_node_at_its_own_time(faults, cluster):
    pause = fire(faults, "pause: all")
    step = fire(faults, "resume: n1")
    cluster.resume("n2")
    command_ms = FaultFile(cluster.paths).changed_ms

    faults.undo_all()

    assert pause.ended_ms == {"n1": step.at_ms, "n2": command_ms, "n3": pause.undone_ms}
    assert describe_course(pause) == [(pause.ended_ms[name], f"{name} continues") for name in NAMES]


def test_fault_ends_for_each_link_at_its_own_time(faults):
    fire(faults, "link: n1 n3, delay: 1ms")
    cut = fire(faults, "isolate: n1")
    heal = fire(faults, "heal: n2")
    healed_ms = whole_ms_now()

    faults.undo_all()

    ended = cut.ended_ms
    assert heal.at_ms <= ended["n1 -> n2"] == ended["n2 -> n1"] <= healed_ms
    assert healed_ms <= ended["n1 -> n3"] == ended["n3 -> n1"] == cut.undone_ms
    assert [words for _, words in describe_course(cut)] == [
        "healed: n1 <-> n2 (of isolate n1)",
        "healed: n1 <-> n3 (of isolate n1); other faults remain: n1 <-> n3",
    ]


def outcomes(fault):
    return [event.outcome for event in fault.repairs]


def test_damage_hits_the_written_part_of_a_log_and_often_the_last_write(faults, cluster, tmp_path):
    def frames(path):
        data = path.read_bytes()
        return scan_segment(str(path), data, header).frames

    fire(faults, "pause: n2")
    original = min(cluster.paths.data("n2").glob("wal-*.seg"))
    header = decode_segment_header(original.read_bytes()[:SECTOR_BYTES], str(original))
    written, lost = len(frames(original)), []
    for seed in range(12):
        copy = shutil.copyfile(original, tmp_path / original.name)
        damage_file(tmp_path, "log", ("flip", "zero")[seed % 2], random.Random(seed))
        lost.append(written - len(frames(copy)))

    assert min(lost) == 1


def test_a_node_with_a_damaged_log_is_replaced_once_it_can_reach_the_leader(faults, cluster):
    incarnation = cluster.state.node("n2").incarnation
    fire(faults, "isolate: n2")
    damage = fire(faults, "damage: n2, file: log, how: truncate")
    assert state_of(cluster, "n2") == "killed"
    assert fire(faults, "damage: n2").skipped == "n2 is still damaged"
    assert "with n2 and n3 damaged, no majority" in fire(faults, "damage: n3").skipped

    fire(faults, "start: n2")
    wait_until(lambda: faults.repair_damage() and "postponed" in outcomes(damage))
    faults.heal(BOUND_S)

    assert outcomes(damage)[:3] == ["refused", "postponed", "replacing"]
    assert cluster.state.node("n2").incarnation > incarnation
    course = [words for _, words in describe_course(damage)]
    assert course[0].startswith("n2: truncated wal-")
    assert course[2].startswith("n2 refuses to start: n2/wal-")
    assert course[-1] == "n2 is replaced, and has caught up"


def test_a_node_with_a_damaged_snapshot_recovers_without_a_replacement(faults):
    damage = fire(faults, "damage: n3, file: snapshot, how: flip")

    faults.heal(BOUND_S)

    assert "snapshot-" in damage.damage["n3"]
    assert outcomes(damage) == ["recovered"]


def test_files_outside_the_temporary_cluster_are_never_damaged(faults, cluster, tmp_path):
    with pytest.raises(UsageError, match=ONLY_TEMPORARY):
        fire(FaultInjector(cluster, random.Random(1)), "damage: n2")
    link = cluster.paths.data("n2") / "elsewhere"
    link.symlink_to(tmp_path)

    damage = fire(faults, "damage: n2")

    link.unlink()
    assert damage.skipped == ONLY_TEMPORARY
    assert "n2" in cluster.status().running
