"""The diagnosis predicts what simulated nodes do, and its advice leads to a working cluster."""

from itertools import product

import pytest

from orchestrator.hosting.lifecycle.recover import once_started
from raftcache.alarms import log_deleted, lost_entries, snapshot_lost
from raftcache.errors import CorruptRecord
from raftcache.monitoring.health.diagnosis import Diagnosis
from raftcache.monitoring.health.observations import Observation, latest_leader, state_of
from raftcache.monitoring.health.verdict import assess
from raftcache.status import Status
from tests.support.damaged_folders import (
    cluster_with,
    files_of,
    last_index,
    salvage_of,
    with_damaged_log,
    with_damaged_snapshots,
)
from tests.support.views import node

from .clusters import observed

NAMES = ["n1", "n2", "n3"]
FOLDERS = {
    "sound": files_of,
    "behind": lambda name: files_of(name, missed=1),
    "down": files_of,
    "empty": lambda _: {},
    "no_snapshot": lambda name: with_damaged_snapshots(files_of(name)),
    "damaged_log": lambda name: with_damaged_log(files_of(name)),
}
ELECTION_MS = 1_000
CATCH_UP_MS = 5_000


def health_of(*nodes, is_local=True):
    return assess(nodes, latest_leader(nodes, is_local=is_local), is_local=is_local)


def start(cluster, names, absent):
    """Start nodes; return the health before they can hold an election, and afterwards."""
    for name in names:
        try:
            cluster.start(name)
            del absent[name]
        except CorruptRecord:
            absent[name] = "damaged"

    def observe(name):
        if name in absent:
            return Observation(name, absent[name])
        status = Status.of(cluster.ask(name, "status"))
        return Observation(name, state_of(status), status)

    before = health_of(*map(observe, NAMES))
    deadline_ms = cluster.scheduler.now_ms + ELECTION_MS
    while cluster.leader() is None and cluster.scheduler.now_ms < deadline_ms:
        cluster.run_ms(50)
    while cluster.leader() and any(observe(name).state == "behind" for name in NAMES):
        cluster.run_ms(100)
        assert cluster.scheduler.now_ms < deadline_ms + CATCH_UP_MS
    after = health_of(*map(observe, NAMES))
    assert (before.summary == "an election is in progress") == (cluster.leader() is not None)
    assert before.next_command == after.next_command
    return after


@pytest.mark.slow
@pytest.mark.parametrize("kinds", list(product(FOLDERS, repeat=3)), ids="-".join)
def test_every_combination_of_three_nodes(kinds):
    def named(*wanted):
        return [name for name, kind in zip(NAMES, kinds, strict=True) if kind in wanted]

    cluster = cluster_with(*(FOLDERS[kind](name) for name, kind in zip(NAMES, kinds, strict=True)))
    found = salvage_of(cluster)
    absent = dict.fromkeys(NAMES, "stopped")

    first = last = start(cluster, sorted(set(NAMES) - set(named("down"))), absent)
    if named("down") and first.leader:
        cluster.start(*named("down"))
        cluster.elect()
    elif named("down"):
        last = start(cluster, named("down"), absent)

    stopped = [once_started(node(name, state="down"), found) for name in NAMES]
    assert bool(Diagnosis(stopped, None, is_local=True).missing_majority()) == (not last.leader)
    if not last.leader:
        verb = "snapshot restore" if named("no_snapshot") == NAMES else "recover"
        assert first.next_command.startswith(f"bin/cluster {verb}")
        assert len(first.advice) == 1
    elif named("down"):
        assert first.next_command == f"bin/cluster start {','.join(named('down'))}"
    if last.leader and named("damaged_log"):
        assert last.next_command == f"bin/cluster replace {named('damaged_log')[0]}"
    elif last.leader and "stopped" not in absent.values():
        assert (last.verdict, last.advice) == ("ok", ())

    has_snapshot = bool(named("sound", "behind", "down", "damaged_log"))
    assert found.is_complete == (has_snapshot and len(named("empty", "damaged_log")) < 2)
    if has_snapshot and named("sound", "down", "no_snapshot"):
        assert found.log.end.last_index == last_index()


def answering(name, **fields):
    status = Status.of({"role": "follower", "term": 3, "voters": NAMES} | fields)
    return Observation(name, state_of(status), status)


@pytest.mark.parametrize(
    ("own", "other", "command"),
    [
        ((2, 9), (2, 9), "start n3"),
        ((2, 9), (3, 5), "start n3"),
        ((3, 5), (2, 9), "start n3   restores the majority"),
        ((None, 9), (2, 9), "start n3"),
        ((None, 9), (2, 8), "start n3   restores the majority"),
    ],
)
def test_logs_are_compared_by_term_and_then_by_index(own, other, command):
    health = health_of(
        answering("n1", alarms=[snapshot_lost(4)], last_term=own[0], last_index=own[1]),
        answering("n2", last_term=other[0], last_index=other[1]),
        Observation("n3", "killed"),
    )

    assert health.advice[0].endswith(command)


def test_a_replaced_node_does_not_vote_before_it_is_promoted():
    health = health_of(answering("n1"), answering("n2", joins=True), Observation("n3", "killed"))

    assert (health.verdict, health.next_command) == ("no quorum", "bin/cluster start n3")


def test_removed_voters_that_only_an_outdated_node_knows_are_not_awaited():
    outdated = answering("n1", voters=[*NAMES, "n4", "n5"])

    health = health_of(outdated, Observation("n2", "killed"), Observation("n3", "killed"))

    assert health.advice == ("bin/cluster start n2,n3   restores the majority",)
    assert health.node("n1").word == "no leader"


def test_nodes_of_other_hosts_get_no_local_command():
    empty = [answering(name, role="joining", cluster_id="a") for name in ("n1", "n2")]

    health = health_of(*empty, answering("n3"), is_local=False)

    assert health.advice[0].startswith("create a new cluster")
    assert not health.next_command


def test_nodes_that_are_creating_a_cluster_have_lost_nothing():
    assert not health_of(*(answering(name, role="joining") for name in NAMES)).advice


def cluster_of(states, durability):
    """A number is the last entry that a follower has applied."""
    names = [f"n{number}" for number in range(1, len(states) + 1)]
    known = {"voters": names, "durability": durability, "cluster_id": "a"}
    for name, state in zip(names, states, strict=True):
        if state.isdigit():
            yield answering(name, applied=int(state), **known)
        elif state in {"leader", "joining"}:
            yield answering(name, role=state, **known)
        else:
            yield Observation(name, state, is_volatile=durability == "memory")


RESCUE = "snapshot save rescue.snapshot --from {} && down && up && import rescue.snapshot".format


@pytest.mark.parametrize("durability", ["fsync", "os", "memory"])
@pytest.mark.parametrize(
    ("states", "on_disk", "in_memory"),
    [
        ("killed", "start n1", "up"),
        ("damaged", "recover", "up"),
        ("paused", "resume n1", "resume n1"),
        ("5 stopped", "start n2", RESCUE("n1")),
        ("leader 5 killed", "start n3", "start n3"),
        ("leader 5 damaged", "replace n3", "replace n3"),
        ("leader 5 silent", "logs n3", "logs n3"),
        ("5 silent silent", "logs n2,n3", "logs n2,n3"),
        ("5 paused killed", "start n3", "resume n2"),
        ("5 damaged killed", "start n3", RESCUE("n1")),
        ("killed killed killed", "start n1,n2,n3", "up"),
        ("joining joining joining", "recover", "down && up"),
        ("joining paused killed", "start n3 && resume n2", "resume n2"),
        ("5 silent killed killed", "start n3,n4", RESCUE("n1")),
        ("joining silent killed", "start n3", "logs n2"),
        ("5 9 killed killed killed", "start n3,n4,n5", RESCUE("n2")),
        ("9 5 joining joining joining", "recover", RESCUE("n1")),
    ],
)
def test_the_least_destructive_command_is_advised(states, on_disk, in_memory, durability):
    command = health_of(*cluster_of(states.split(), durability)).next_command

    assert command.replace("bin/cluster ", "") == (in_memory if durability == "memory" else on_disk)


@pytest.mark.parametrize(("state", "command"), [("killed", "start n4,n5"), ("starting", "")])
def test_added_voters_that_an_outdated_node_has_missed_are_counted(state, command):
    lost = [Observation(name, "damaged") for name in ("n1", "n2")]
    added = [Observation(name, state) for name in ("n4", "n5")]

    missing = Diagnosis([*lost, answering("n3"), *added], None, is_local=True).missing_majority()

    assert (missing.command_line.removeprefix("bin/cluster ") if missing else "") == command


@pytest.mark.parametrize(
    ("alarm", "names", "command", "is_refused"),
    [
        (log_deleted(["wal"], ""), "n1", "restart n1", True),
        (log_deleted(["wal"], ""), "n2", "restart n2", False),
        (log_deleted(["wal"], ""), "n2 n3", "restart n2,n3", True),
        (log_deleted(["wal"], "the disk is full"), "n1", "", True),
    ],
)
def test_a_node_without_its_files_is_restarted_if_it_can_store_them(
    alarm, names, command, is_refused
):
    roles = {"n1": "leader", "n2": "follower", "n3": "follower"}
    lost = {"alarms": [alarm], "repair_failed": "the disk is full" in alarm}

    health = health_of(
        *(
            answering(name, role=role, **(lost if name in names else {}))
            for name, role in roles.items()
        )
    )

    assert health.next_command.removeprefix("bin/cluster ") == command
    assert any("writes are refused" in problem for problem in health.problems) == is_refused


def test_the_voters_are_taken_from_the_newest_log_even_before_it_is_committed_again():
    five = [*NAMES, "n4", "n5"]
    outdated = answering("n3", commit=5, last_term=1, last_index=20)
    restarted = answering("n4", commit=0, last_term=2, last_index=9, voters=five)

    assert Diagnosis([outdated, restarted], None, is_local=False).voters.everyone == set(five)


def diagnosed(count, *, is_local=True, **changes):
    nodes = observed(count, **changes)
    return Diagnosis(nodes, latest_leader(nodes, is_local=is_local), is_local=is_local)


LOST_BY_N2 = {"alarms": [lost_entries("n2")]}
NO_SNAPSHOT = {"alarms": [snapshot_lost(4)], "last_term": 3, "last_index": 60}
ALL_CUT = [("n1", "n2"), ("n1", "n3"), ("n2", "n3")]


@pytest.mark.parametrize(
    ("changes", "awaited", "remedy"),
    [
        ({"n2": "paused"}, "n2", "resume n2"),
        ({"n2": "paused"}, "n3", None),
        ({"cuts": ALL_CUT[:1]}, "n2 n3", "heal   restores its links"),
        ({"cuts": ALL_CUT[:2]}, "n2 n3", "heal   restores their links"),
        ({"cuts": ALL_CUT[:1], "n2": "silent"}, "n2", None),
        ({"cuts": [*ALL_CUT[:2], ("n1", "n4")]}, "n2", None),  # The others elect a new leader.
        ({"n1": LOST_BY_N2}, "n2", "replace n2   copies the data from the other nodes"),
        ({"n1": LOST_BY_N2}, "n3", None),
    ],
)
def test_only_the_obstacles_of_awaited_nodes_end_a_wait(changes, awaited, remedy):
    obstacle = diagnosed(5, **changes).obstacle_of(awaited.split())

    assert (obstacle and obstacle.remedy.removeprefix("bin/cluster ")) == remedy


@pytest.mark.parametrize(
    ("changes", "reason", "command"),
    [
        ({"n2": "killed", "n3": "killed"}, "1 of 3 nodes runs, and 2 must agree", "start n2,n3"),
        ({"cuts": ALL_CUT, "n3": "killed"}, "2 of 3 nodes run, but no 2 of them reach", "heal"),
        ({"cuts": ALL_CUT, "n2": "damaged", "n3": "paused"}, "n2 is damaged", "resume n3 && heal"),
        ({"n2": {"role": "removed"}, "n3": "killed"}, "n2 was removed", "start n3"),
        ({"n2": NO_SNAPSHOT, "n3": "damaged"}, "n1 lacks the newest entries; n2 has no", "recover"),
        (
            {"everyone": NO_SNAPSHOT},
            "have no sound",
            "snapshot restore FILE --wipe --nodes 3 && up",
        ),
    ],
)
def test_a_missing_majority_has_a_reason_and_the_fewest_commands(changes, reason, command):
    missing = diagnosed(3, leader=None, **changes).missing_majority()

    assert reason in missing.reason
    assert missing.command_line.replace("bin/cluster ", "") == command
    assert missing.needs_new_cluster == command.startswith(("recover", "snapshot"))


@pytest.mark.parametrize(
    ("count", "changes", "command"),
    [
        (3, {"n1": LOST_BY_N2, "cuts": [("n1", "n3")]}, "replace n2"),
        (3, {"n1": LOST_BY_N2, "n3": "damaged"}, "restart n1"),
        (3, {"n2": NO_SNAPSHOT, "n3": "damaged"}, "replace n3"),
        (3, {"n2": {"joins": True}, "n3": "damaged"}, "replace n3"),
        (5, {"n2": "damaged", "n3": "killed"}, "start n3"),
        (5, {"n2": "damaged", "n3": "crashing"}, "replace n2"),
        (
            4,
            {"n2": "killed", "n3": "paused", "n4": "damaged", "cuts": ALL_CUT},
            "start n2 && resume n3 && heal",
        ),
    ],
)
def test_a_node_is_replaced_only_if_the_others_can_commit_that(count, changes, command):
    assert diagnosed(count, **changes).next_command().replace("bin/cluster ", "") == command


@pytest.mark.parametrize(("term", "keeps_leader"), [(3, True), (4, False)])
def test_a_node_in_a_later_term_does_not_follow_the_leader(term, keeps_leader):
    assert diagnosed(3, n2={"term": term}).keeps_leader(["n1", "n2"]) == keeps_leader


@pytest.mark.parametrize(
    ("first", "second", "reason"),
    [
        (
            {"durability": "memory"},
            answering("n2", role="joining"),
            "n2 and n3 had their data only",
        ),
        ({}, Observation("n2", "killed", lost_state=True), "n2 lost its state"),
        (NO_SNAPSHOT | {"leader": {"id": "n3"}}, answering("n2"), "n2 lacks the newest entries"),
    ],
)
def test_one_report_is_enough_to_show_that_a_majority_is_lost(first, second, reason):
    nodes = [answering("n1", **first), second, Observation("n3", "damaged")]

    assert reason in Diagnosis(nodes, None, is_local=True).missing_majority().reason


def test_a_node_that_is_only_behind_is_no_problem_of_the_data():
    assert not diagnosed(3, leader=None, n1={"last_index": 60}).data_problems()


@pytest.mark.parametrize("failure", ["", "the disk is full"])
@pytest.mark.parametrize("has_failed", [False, True])
def test_the_advice_on_lost_files_does_not_depend_on_the_text_of_the_alarm(failure, has_failed):
    status = {"alarms": [log_deleted(["wal"], failure)], "repair_failed": has_failed}

    assert bool(diagnosed(3, n2=status).advice()) != has_failed


def test_no_repair_is_advised_that_cannot_work():
    alarms = [log_deleted(["wal"], "the disk is full"), snapshot_lost(4)]

    assert not diagnosed(3, n2={"alarms": alarms, "repair_failed": True}).advice()
    assert not diagnosed(3, is_local=False, n1=LOST_BY_N2).advice()


def test_a_majority_that_answers_knows_the_voters_better_than_the_observer():
    nodes = observed(5, None, everyone={"voters": NAMES}, n3="killed", n4="killed", n5="killed")

    assert Diagnosis(nodes, None, is_local=True).missing_majority() is None


@pytest.mark.parametrize(
    ("second", "voters"), [({}, 3), ("killed", 4), ({"role": "joining"}, 4), ({"joins": True}, 4)]
)
def test_only_nodes_that_answer_and_can_vote_confirm_the_voters(second, voters):
    absent = {"n3": "killed", "n4": "killed"}

    diagnosis = diagnosed(4, leader=None, everyone={"voters": NAMES}, n2=second, **absent)

    assert len(diagnosis.voters.everyone) == voters


@pytest.mark.parametrize(
    ("name", "joins", "leader", "is_usable"),
    [
        ("n3", True, None, False),
        ("n3", False, None, True),
        ("n4", True, None, True),
        ("n3", True, "n1", True),
    ],
)
def test_only_a_replaced_voter_without_a_leader_counts_as_lost(name, joins, leader, is_usable):
    diagnosis = diagnosed(4, leader=leader, everyone={"voters": NAMES}, **{name: {"joins": joins}})

    assert (name in diagnosis.can_vote) == is_usable
