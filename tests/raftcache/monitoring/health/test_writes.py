"""The verdict agrees with what a write finds, for every mix of bad disks and absent nodes."""

from itertools import combinations_with_replacement, product

import msgspec
import pytest

from orchestrator.verification.simulation.profile import CALM
from raftcache import alarms
from raftcache.monitoring.health.observations import (
    UNHEARD_MS,
    Observation,
    latest_leader,
    state_of,
)
from raftcache.monitoring.health.verdict import assess
from raftcache.monitoring.health.writes import STALLED_MS
from raftcache.status import Status
from tests.support.simulated_links import limit_bandwidth
from tests.support.simulated_nodes import pause_disk, ready

from .clusters import judged, names

SLOW_ALARM = [alarms.slow_write(300)]
STORING = {
    "fine": {},
    "injected": {"disk_fault": {"full": True, "delay_ms": 60_000}},
    "slow": {"alarms": SLOW_ALARM, "disk": {"write_ms": STALLED_MS - 1}},
    "short": {"alarms": [alarms.DISK_SHORT], "disk": {"is_short": True}},
}
FAULTS = {
    **STORING,
    "full": {"alarms": [alarms.DISK_FULL], "disk": {"is_full": True, "is_short": True}},
    "stalled": {"alarms": SLOW_ALARM, "disk": {"write_ms": STALLED_MS}},
    "down": "killed",
    "paused": "paused",
    "cut off": {},
}
ABSENT = {"down", "paused", "cut off"}


def health_with(faults, leader="n1"):
    nodes = dict(zip(names(len(faults)), faults, strict=True))
    cuts = {(a, b) for a in nodes for b in nodes if a != b and "cut off" in {nodes[a], nodes[b]}}
    return judged(len(nodes), leader, cuts, **{name: FAULTS[nodes[name]] for name in nodes})


def check_verdict(faults, leader):
    health = health_with(faults, leader)
    quorum = len(faults) // 2 + 1
    spare = sum(fault in STORING for fault in faults) - quorum
    can_elect = sum(fault not in {*ABSENT, "stalled"} for fault in faults) >= quorum
    is_refused = health.leader and faults[0] in {"full", "short"}

    assert health.writes == (
        "refused" if is_refused else "" if spare >= 0 and health.leader else "wait"
    )
    if health.verdict == "no leader":
        assert health.summary.startswith("an election is" if can_elect else "no election can end")
    if spare < 0:
        has_bad_disk = bool({"full", "stalled"} & set(faults))
        assert ("too few nodes can store writes" in health.problems[0]) == has_bad_disk
        for name, fault in zip(names(len(faults)), faults, strict=True):
            if fault not in STORING:
                assert name in health.problems[0]
                assert fault in health.problems[0]
    if spare < 0 or is_refused:
        assert health.may_fail == 0
        assert health.tolerance in {"", "no node may fail"}
    else:
        assert health.problems == ()
        assert (health.may_fail or 0) <= spare
        assert ("would stop writes" in health.tolerance) == bool(health.leader and not spare)


@pytest.mark.parametrize("leader", ["n1", None])
@pytest.mark.parametrize("first", FAULTS)
def test_the_verdict_for_every_combination_of_faults(first, leader):
    for others in [*product(FAULTS, repeat=2), *combinations_with_replacement(FAULTS, 4)]:
        if {first, *others} != {"down"}:
            check_verdict((first, *others), leader)


def test_the_first_problem_names_each_node_with_its_cause():
    health = health_with(["fine", "stalled", "full", "stalled", "down"])

    assert health.problems[0] == (
        "writes wait: too few nodes can store writes (the disks of n2 and n4 are stalled, "
        "the disk of n3 is full, n5 is down)"
    )
    assert health.health == "degraded"
    assert [node.word for node in health.nodes[:3]] == ["ready", "disk stalled", "disk full"]


@pytest.mark.parametrize("fault", ["slow", "stalled", "full"])
def test_the_summary_names_the_bad_disk_of_a_node_that_is_behind(fault):
    health = judged(3, n2={**FAULTS[fault], "caught_up": False})

    assert health.summary.endswith(f"2 of 3 nodes are ready, the disk of n2 is {fault}")


def test_the_summary_does_not_repeat_the_disks_that_stop_writes():
    behind = {**FAULTS["stalled"], "caught_up": False}

    assert judged(3, n2=behind, n3=behind).summary.endswith("1 of 3 nodes are ready")


@pytest.mark.parametrize(
    ("follower", "problem"),
    [
        ("full", "requests are not served: too few nodes can store writes (the disk of n2 is full"),
        ("slow", "requests wait until a majority has stored the log of n1"),
    ],
)
def test_an_uncommitted_first_entry_is_no_replay(follower, problem):
    leader = {"caught_up": False, "last_index": 51}

    health = judged(3, n1=leader, n2=FAULTS[follower], n3="killed")

    assert [text[: len(problem)] for text in health.problems] == [problem]
    assert health.node("n1").word == "taking over"


@pytest.mark.parametrize("third", [{}, "unreachable"])
@pytest.mark.parametrize(
    ("contact_ms", "timeout_ms", "writes"),
    [(UNHEARD_MS - 1, 300, ""), (UNHEARD_MS, 300, "wait"), (UNHEARD_MS, 60_000, "")],
)
def test_a_follower_on_another_host_stores_while_its_leader_hears_it(
    third, contact_ms, timeout_ms, writes
):
    leader = {
        "peers": [{"id": "n3", "contact_ms": contact_ms}],
        "settings": {"election_timeout_max_ms": timeout_ms},
    }

    assert judged(3, n1=leader, n2=FAULTS["stalled"], n3=third, is_local=False).writes == writes


@pytest.mark.parametrize(
    ("wait_ms", "timeout_ms", "follower", "health", "writes"),
    [
        (UNHEARD_MS - 1, 300, "fine", "ok", ""),
        (UNHEARD_MS, 300, "fine", "degraded", "wait"),
        (UNHEARD_MS, 60_000, "fine", "ok", ""),
        (UNHEARD_MS, 300, "slow", "degraded", ""),
    ],
)
def test_writes_wait_while_the_leader_commits_nothing(
    wait_ms, timeout_ms, follower, health, writes
):
    leader = {"commit_wait_ms": wait_ms, "settings": {"election_timeout_max_ms": timeout_ms}}

    found = judged(3, n1=leader, n2=FAULTS[follower])

    assert (found.health, found.writes) == (health, writes)


def test_the_links_are_not_blamed_while_a_necessary_follower_catches_up():
    health = judged(3, n1={"commit_wait_ms": UNHEARD_MS}, n2={"caught_up": False}, n3="killed")

    assert health.problems == ("writes wait: no majority stores the entries of the leader n1",)


def test_lost_files_are_named_although_the_leader_does_not_answer():
    lost = {"alarms": [alarms.log_deleted(["wal"], "")]}

    health = judged(3, n1="silent", n2=lost, n3=lost)

    assert health.verdict == "unknown"
    assert health.problems == ("writes are refused: files of n2, n3 are missing",)


def test_a_joint_configuration_needs_both_majorities():
    joint = {"voters": names(5), "voters_outgoing": names(3)}

    assert judged(5, everyone=joint, n2=FAULTS["full"], n4=FAULTS["full"]).writes == ""
    assert judged(5, everyone=joint, n2=FAULTS["full"], n3=FAULTS["full"]).writes == "wait"


def test_a_stalled_snapshot_stops_writes_only_at_the_leader():
    stalled = {"disk": {"is_snapshot_stalled": True}}

    assert judged(3, n2=stalled).problems == ()
    assert judged(3, n1=stalled).problems == (
        "writes wait: the snapshot of the leader n1 is stalled",
    )


def health_of(cluster):
    running = {process.server.info.node_id for process in cluster.running}
    statuses = {name: Status.of(cluster.ask(name, "status")) for name in sorted(running)}
    nodes = [Observation(name, state_of(status), status) for name, status in statuses.items()]
    nodes += [Observation(name, "killed") for name in cluster.names if name not in running]
    return assess(nodes, latest_leader(nodes, is_local=True), is_local=True)


def test_the_verdict_admits_that_a_large_value_holds_up_writes_on_thin_links():
    cluster, leader, _ = ready()
    cluster.run_ms(2 * UNHEARD_MS)
    limit_bandwidth(cluster, 100)

    call = cluster.request(leader, "set", key=b"k", value=bytes(1_000_000), timeout_ms=30_000)
    cluster.run_ms(UNHEARD_MS - 500)
    assert health_of(cluster).health == "ok"

    cluster.run_ms(1_000)
    health = health_of(cluster)
    assert (health.health, health.writes, health.may_fail) == ("degraded", "wait", 0)
    assert "MTU" in health.problems[0]

    cluster.run_until(lambda: call.replies, within_ms=60_000)
    cluster.run_until(lambda: not health_of(cluster).writes)


@pytest.mark.parametrize("sync_ms", [STALLED_MS + 500, 2 * STALLED_MS])
def test_writes_wait_throughout_each_of_many_stalled_syncs(sync_ms):
    cluster, leader, _ = ready()
    slow = msgspec.structs.replace(cluster.profile, disk_us=(sync_ms * 1_000,) * 2)
    for process in cluster.running:
        process.writer.profile = slow
    effects = []

    for _ in range(5 * sync_ms // 200):
        cluster.request(leader, "set", key=b"k", value=b"v")
        cluster.run_ms(200)
        effects.append(health_of(cluster).writes)

    later = effects[len(effects) // 5 :]
    assert later.count("wait") >= 0.9 * len(later)
    for process in cluster.running:
        process.writer.profile = cluster.profile
    cluster.run_ms(sync_ms + 200)
    assert health_of(cluster).writes == ""


def fill_disk(cluster, name):
    cluster.hosts[name].disk.capacity_bytes = 0


def write_works(cluster, number):
    calls = [
        cluster.request(process.server.info.node_id, "set", key=b"%d" % number, value=bytes(1_000))
        for process in cluster.running
    ]
    cluster.run_ms(1_000)
    return any(call.replies and call.reply["ok"] for call in calls)


INJECT = {
    "fine": lambda *_: None,
    "full": fill_disk,
    "stalled": pause_disk,
    "down": lambda cluster, name: cluster.kill(name),
}


@pytest.mark.parametrize("followers", list(combinations_with_replacement(INJECT, 2)), ids="-".join)
@pytest.mark.parametrize("first", INJECT)
def test_the_verdict_predicts_a_write_to_simulated_nodes(first, followers):
    cluster, leader, others = ready(profile=msgspec.structs.replace(CALM, segment_bytes=4_096))
    for name, fault in zip([leader, *others], [first, *followers], strict=True):
        INJECT[fault](cluster, name)
    for number in range(9):
        write_works(cluster, number)

    health = health_of(cluster)

    assert write_works(cluster, 9) == (not health.writes) == (not health.problems), health
    assert "replay" not in str(health.problems)
