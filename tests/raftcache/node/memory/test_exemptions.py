"""The way out of a full cache or a full disk needs no room."""

import msgspec
import pytest

from orchestrator.verification.simulation.profile import Profile
from raftcache.common.formats.job_keys import DATA, JOBS, encode_state, job_key
from raftcache.node.memory.ledger import reserve_bytes
from raftcache.store.collections.actions import AddEntry, CreateGroup, Deliver
from tests.support.simulated_nodes import alarms, elected, ready

from .full_cache import limit, weight

KIB = 1024


def write(key, size, **fields):
    return {"op": "set", "key": key, "value": bytes(size), **fields}


def delete(key, **fields):
    return {"op": "delete", "key": key, **fields}


def full(excess=0):
    """Return a cluster at or above its limit, its leader, and the fields of a numbered request."""
    cluster, leader, _ = ready()
    ops = [write(b"a", 100), write(b"b", 100), {"op": "incr", "key": b"n", "by": 9}]
    assert cluster.ask(leader, "batch", ops=ops)["ok"]
    limit(cluster, "none", weight(cluster, leader) - excess)
    session = cluster.ask(leader, "session_open", ttl_ms=3_600_000)["session"]
    return cluster, leader, {"session": session, "seq": 1, "ack": 0}


FREEING = {
    "delete": ([delete(b"a")], 100),
    "twice": ([delete(b"a"), delete(b"a"), write(b"x", 500), write(b"a", 0), delete(b"a")], 100),
    "counter": ([delete(b"a"), *[{"op": "incr", "key": b"n"}] * 3], 99),
    "range": ([{"op": "delete_range", "start": b"a", "end": b"c"}], 100 + 293),
    "shorter": ([write(b"x", 0), delete(b"a"), write(b"b", 1)], 199),
    "move": ([{"op": "copy", "key": b"a", "target": b"b", "move": True, "replace": True}], 100),
}
"""Operations, and the longest value of a new key that they make room for."""


@pytest.mark.parametrize("excess", [0, 300])
@pytest.mark.parametrize(("op", "field"), [("txn", "then"), ("group", "do")])
@pytest.mark.parametrize("name", FREEING)
def test_transaction_may_add_exactly_what_it_frees(name, op, field, excess):
    cluster, leader, number = full(excess)
    (ops, size), before = FREEING[name], weight(cluster, leader)
    fields = {**number, "fence": {"key": b"n", "create_rev": 3}}

    refused = cluster.ask(leader, op, **{field: [*ops, write(b"x", size + 1)]}, **fields)
    accepted = cluster.ask(leader, op, **{field: [*ops, write(b"x", size)]}, **fields)
    repeated = cluster.ask(leader, op, **{field: [*ops, write(b"x", size)]}, **fields)

    assert refused["error"] == "over_quota"
    assert accepted["results"] == repeated["results"]
    assert weight(cluster, leader) == before


@pytest.mark.parametrize(
    "request_",
    [
        {"op": "batch", "ops": [delete(b"a", if_mod_rev=9), write(b"x", 0)]},
        {"op": "group", "do": [delete(b"a", if_value=b""), write(b"x", 0)]},
        {"op": "txn", "then": [delete(b"gone"), write(b"x", 0)]},
    ],
    ids=lambda request: request["op"],
)
def test_delete_without_effect_makes_no_room(request_):
    cluster, leader, _ = full()

    assert cluster.ask(leader, **request_)["error"] == "over_quota"


def test_transactions_that_wait_for_each_other_are_all_accepted():
    cluster, leader, _ = full()
    count = {"op": "txn", "then": [{"op": "incr", "key": b"n", "by": -1}]}

    calls = [cluster.request(leader, **count) for _ in range(9)]
    cluster.run_until(lambda: all(call.done for call in calls))

    assert {call.outcome for call in calls} == {"ok"}


@pytest.mark.parametrize("key", [b"k~pinned", b"k"])
def test_error_names_pinned_keys_if_there_are_any(key):
    cluster, leader, _ = ready()
    assert cluster.ask(leader, **write(key, 100))["ok"]
    limit(cluster, "volatile-lru", weight(cluster, leader))

    message = cluster.ask(leader, **write(b"x", 0))["message"]

    assert ("pinned keys (*~pinned) take 300B" in message) == (key != b"k")


@pytest.mark.slow
def test_full_disk_accepts_locks_claims_and_transactions_that_shrink_the_data():
    sizes = {"segment_bytes": 16 * KIB, "snapshot_log_bytes": 32 * KIB, "history_bytes": 16 * KIB}
    profile = Profile(nodes=1, value_bytes_max=5 * KIB, request_bytes=8 * KIB)
    profile = msgspec.structs.replace(profile, **sizes)
    cluster, leader, _ = elected(profile=profile, capacity_bytes=300 * KIB)
    cluster.run_ms(3_000)
    jobs = 0
    while cluster.ask(leader, **write(b"%d" % jobs, 4 * KIB))["ok"]:
        jobs += 1
    cluster.run_ms(1_000)
    assert alarms(cluster, leader) == ["no_space"]
    session = cluster.ask(leader, "session_open", ttl_ms=3_600_000)["session"]
    bound = {"session": session, "bind": True}

    for refused in (write(b"0", 4 * KIB), write(b"new", 0), write(b"lock", KIB + 1, bind=True)):
        assert cluster.ask(leader, "txn", then=[refused], session=session)["error"] == "no_space"
    labelled = cluster.ask(leader, "group", do=[write(b"new", 0)], job_write="other")
    assert (labelled["error"], labelled["library_keys"]) == ("no_space", [])
    assert cluster.ask(leader, **write(b"lock", KIB, **bound))["ok"]
    for job in range(jobs):
        claim = [write(b"claim", 10, bind=True), write(b"lock", 10, bind=True)]
        assert cluster.ask(leader, "txn", then=claim, session=session)["ok"]
        ack = [write(b"result%d" % job, 10), delete(b"%d" % job), delete(b"claim")]
        for _ in range(2):  # The first reply was lost.
            assert cluster.ask(leader, "txn", then=ack, session=session, seq=job + 1, ack=job)["ok"]

    cluster.run_until(lambda: not cluster.process(leader).server.raft.state.is_disk_short)


@pytest.mark.parametrize(("op", "field"), [("batch", "ops"), ("txn", "then"), ("group", "do")])
def test_new_deadline_is_accepted_together_with_a_value_of_the_same_size(op, field):
    cluster, leader, _ = full()
    expire = {"op": "expire", "key": b"b", "ttl_ms": 60_000}

    assert cluster.ask(leader, op, **{field: [expire, write(b"a", 101)]})["error"] == "over_quota"
    assert cluster.ask(leader, op, **{field: [expire, write(b"a", 100)]})["ok"]


@pytest.mark.slow
def test_retried_jobs_leave_the_reserve_to_locks():
    cluster, leader, number = full()
    limit(cluster, "none", 2**20)
    data = [write(job_key(b"queue/q/", DATA, job_id), 0) for job_id in range(40)]
    assert cluster.ask(leader, "batch", ops=data)["ok"]
    limit(cluster, "none", weight(cluster, leader))
    lock = {"key": b"lock", "value": bytes(500), "bind": True, "session": number["session"]}

    for job_id in range(40):
        state = {"key": job_key(b"queue/q/", JOBS, job_id), "value": encode_state(0, 0)}
        calls = [
            cluster.request(leader, "set", **state),
            cluster.request(leader, "set", **lock, seq=2 * job_id + 1),
        ]
        cluster.run_ms(50)
        assert [call.reply["ok"] for call in calls] == [True, True]
        assert cluster.ask(leader, "delete", key=b"lock")["ok"]
        assert cluster.ask(leader, "set", **lock, seq=2 * job_id + 2)["ok"]
        assert cluster.ask(leader, "delete", key=b"lock")["ok"]


@pytest.mark.slow
def test_consumers_use_the_reserve_and_leave_half_of_it_to_locks():
    cluster, leader, _ = ready()

    def on_stream(action):
        return cluster.ask(leader, "collection", key=b"s", type="stream", action=action)

    assert on_stream(CreateGroup(b"g", None, creates_stream=True))["ok"]
    for _ in range(60):
        assert on_stream(AddEntry(bytes(8 * KIB), 1))["ok"]
    cache_bytes = weight(cluster, leader)
    limit(cluster, "none", cache_bytes)

    errors = [on_stream(Deliver(b"g", b"c" * 500, 1)).get("error") for _ in range(60)]

    assert (errors[0], errors[-1]) == (None, "over_quota")
    assert weight(cluster, leader) <= cache_bytes + reserve_bytes(cache_bytes) // 2
