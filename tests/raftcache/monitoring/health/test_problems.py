"""What screens say before the verdict."""

import pytest

from raftcache import alarms
from raftcache.status import RECENT_MINUTES
from raftcache.store.state.recent_evictions import RecentEvictions

from .clusters import judged

ALMOST_FULL = alarms.jobs_almost_full(80, "database 15")
NO_ROOM = "no room for the next snapshot"


def raising(*raised):
    """Return the fields of the status of a node with these alarms."""
    disk = {"is_full": alarms.DISK_FULL in raised, "is_short": alarms.DISK_SHORT in raised}
    return {"alarms": list(raised), "disk": disk}


@pytest.mark.parametrize(
    ("raised", "problems"),
    [
        ([alarms.slow_write(300)], ()),
        ([alarms.over_quota(alarms.CACHE_IS_FULL)], ("writes are refused: the cache is full",)),
        ([alarms.cache_almost_full(80, "keys")], ("the cache is almost full",)),
        (
            [alarms.over_quota(alarms.CACHE_IS_FULL), alarms.cache_almost_full(80, "keys")],
            ("writes are refused: the cache is full",),
        ),
        ([ALMOST_FULL], ("the memory for jobs is almost full",)),
        (
            [ALMOST_FULL, alarms.workers_wait("it"), alarms.over_quota("database 15")],
            ("writes are refused: the memory for jobs is full", "workers wait for memory"),
        ),
        (
            [alarms.DISK_SHORT],
            (f"writes of new data are refused: the disk of the leader n1 has {NO_ROOM}",),
        ),
        ([alarms.SOLE_VOTER], ("reads and writes wait for a second node",)),
    ],
)
def test_the_problems_of_users_are_named_although_a_node_is_down(raised, problems):
    assert judged(3, n1=raising(*raised), n2="killed").problems == problems


def test_a_full_disk_refuses_writes_only_at_the_leader():
    full = raising(alarms.DISK_FULL)

    assert judged(3, n2=full).problems == ()
    assert judged(3, n1=full).problems == (
        "writes are refused: the leader n1 lacks disk space or file descriptors",
    )
    assert "would stop writes" not in judged(3, n1=full, n2=full, n3=full).summary


@pytest.mark.parametrize("alarm", [alarms.DISK_FULL, alarms.DISK_SHORT])
@pytest.mark.parametrize("full_nodes", [["n1"], ["n1", "n2", "n3"]])
def test_workers_wait_if_the_leader_of_job_databases_lacks_disk_space(alarm, full_nodes):
    def problems(names, never_evict):
        full = {**raising(alarm), "settings": {"never_evict": never_evict}}
        return judged(3, **dict.fromkeys(names, full)).problems

    assert problems(full_nodes, ["redis/15/"])[1:] == ("writes of job workers wait for disk space",)
    assert problems(full_nodes, ["sessions/"])[1:] == ()
    assert problems(["n2"], ["redis/15/"]) == ()


@pytest.mark.parametrize(("systems", "waits"), [(["Huey"], True), (["taskiq"], False), ([], False)])
def test_the_workers_of_known_libraries_wait_for_disk_space_in_any_database(systems, waits):
    jobs = {"unprotected": [{"database": 0, "systems": systems}]}

    problems = judged(3, n1={**raising(alarms.DISK_FULL), "jobs": jobs}).problems

    assert ("writes of job workers wait for disk space" in problems) == waits


def test_workers_are_not_blamed_without_a_quorum():
    health = judged(3, n2="killed", n3="killed")

    assert health.headlines(["no worker"]) == ["requests are not served: n2 and n3 are down"]


def test_evictions_are_shown_last_and_do_not_change_the_verdict():
    health = judged(3, n1={"recent_evictions": 1_200})

    assert health.verdict == "ok"
    assert health.headlines(["no worker"]) == ["no worker", "1,200 keys evicted in the last 5 min"]
    assert judged(3, n1={"recent_evictions": 1}).evictions.startswith("1 key evicted")


def test_evictions_count_only_while_they_are_recent():
    recent_ms = RECENT_MINUTES * 60_000
    evictions = RecentEvictions()
    for time_ms in range(0, 2 * recent_ms, 1_000):
        evictions.add(1, time_ms)

    assert evictions.count(2 * recent_ms - 1) == RECENT_MINUTES * 60
    assert evictions.count(3 * recent_ms) == 0


@pytest.mark.parametrize("are_followers_ready", [False, True])
@pytest.mark.parametrize(
    ("reason", "work"), [("replay", "replayed its log"), ("expiry", "removed the expired keys")]
)
def test_a_leader_that_cannot_serve_yet_is_a_problem(reason, work, are_followers_ready):
    follower = {"caught_up": are_followers_ready}
    leader = {"caught_up": False, "requests_wait_for": reason}

    health = judged(3, n1=leader, n2=follower, n3=follower)

    assert health.problems == (f"requests are not served until n1 has {work}",)
    assert (health.verdict, health.tolerance) == ("degraded", "no node can serve yet")


@pytest.mark.parametrize("leader", [{"caught_up": False}, {"requests_wait_for": "replay"}])
def test_a_leader_that_is_only_busy_or_has_just_caught_up_serves(leader):
    health = judged(3, n1=leader)

    assert (health.problems, health.tolerance) == ((), "1 node may fail")
