"""The write path, and its failures."""

from random import Random

import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from orchestrator.verification.simulation.profile import Profile
from raftcache.node.requests import log_entries
from raftcache.store.model.commands import decode_commands
from tests.support.simulated_nodes import counter, elected, isolate


def index_of_next(cluster: SimulatedCluster, leader: str) -> int:
    return cluster.process(leader).server.raft.state.log.last_index + 1


def holders(cluster: SimulatedCluster, index: int) -> list[str]:
    """Return whose disks certainly have the entry at ``index``."""
    return [name for name in cluster.names if len(cluster.checks.durable[name].terms) >= index]


def test_the_reply_to_a_set_leaves_only_after_a_majority_has_it_on_disk() -> None:
    cluster, leader, followers = elected()
    index = index_of_next(cluster, leader)
    for name in cluster.names:
        cluster.process(name).writer.paused = True
    call = cluster.request(leader, "set", key=b"a", value=b"1")
    exchange = []

    cluster.run_ms(40)
    exchange.append((call.outcome, holders(cluster, index)))
    # The leader's own disk is one vote like any other (thesis §10.2.1).
    cluster.process(leader).writer.resume()
    cluster.run_ms(40)
    exchange.append((call.outcome, holders(cluster, index)))
    cluster.process(followers[0]).writer.resume()
    cluster.run_ms(40)
    exchange.append((call.outcome, holders(cluster, index)))

    assert exchange == [
        ("silence", []),
        ("silence", [leader]),
        ("ok", sorted([leader, followers[0]])),
    ]
    assert call.reply["mod_rev"] == 1


def test_disk_wakes_the_loop_only_for_awaited_writes() -> None:
    cluster, leader, followers = elected()
    server = cluster.process(leader).server
    for name in cluster.names:
        cluster.process(name).writer.paused = True
    call = cluster.request(leader, "set", key=b"a", value=b"1")

    cluster.run_ms(40)
    assert not server.apply_and_reply().wants_disk
    assert cluster.process(followers[0]).server.apply_and_reply().wants_disk
    cluster.process(followers[0]).writer.resume()
    cluster.run_ms(40)
    assert server.apply_and_reply().wants_disk
    assert not cluster.process(followers[0]).server.apply_and_reply().wants_disk
    cluster.process(followers[1]).writer.resume()
    cluster.run_ms(40)

    assert call.outcome == "ok"
    assert not server.apply_and_reply().wants_disk


def test_two_followers_are_a_majority_without_the_leaders_disk() -> None:
    """Thesis §10.2.1."""
    cluster, leader, followers = elected()
    index = index_of_next(cluster, leader)
    cluster.process(leader).writer.paused = True

    reply = cluster.ask(leader, "set", key=b"a", value=b"1")

    assert reply["ok"]
    assert holders(cluster, index) == followers


def test_a_lone_node_answers_only_once_its_disk_has_it() -> None:
    cluster, leader, _ = elected(profile=Profile(nodes=1))
    cluster.process(leader).writer.paused = True
    call = cluster.request(leader, "set", key=b"a", value=b"1", timeout_ms=60_000)
    cluster.run_ms(2_000)
    assert not call.done

    cluster.kill(leader, power=True)
    cluster.start(leader)
    cluster.elect()

    assert not cluster.ask(leader, "get", key=b"a")["found"]
    assert cluster.ask(leader, "set", key=b"a", value=b"2")["ok"]
    cluster.kill(leader, power=True)
    cluster.start(leader)
    assert cluster.ask(leader, "get", key=b"a")["value"] == b"2"


def test_a_batch_takes_one_entry_and_none_if_it_only_reads() -> None:
    cluster, leader, (follower, _) = elected()
    before = index_of_next(cluster, leader)
    get, incr = {"op": "get", "key": b"a"}, {"op": "incr", "key": b"a"}

    written = cluster.ask(follower, "batch", ops=[incr, get, {"op": "x"}, incr])["results"]
    read = cluster.ask(follower, "batch", ops=[get, {"op": "range", "prefix": b""}, {"op": "x"}])

    assert [one.get("value") for one in written] == [1, b"1", None, 2]
    assert [one["ok"] for one in read["results"]] == [True, True, False]
    assert index_of_next(cluster, leader) == before + 1


def test_concurrent_writes_share_an_entry() -> None:
    cluster, leader, _ = elected(profile=Profile(turn_us=(5_000, 5_000)))
    before = index_of_next(cluster, leader) - 1

    calls = [cluster.request(leader, "incr", key=b"hits") for _ in range(100)]
    cluster.run_until(lambda: all(call.done for call in calls))

    assert sorted(call.reply["value"] for call in calls) == list(range(1, 101))
    assert index_of_next(cluster, leader) - 1 - before <= 2


def test_writes_over_the_entry_limits_are_split_into_ordered_entries(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(log_entries, "ENTRY_WORK_MAX", 4)
    monkeypatch.setattr(log_entries, "ENTRY_BYTES_MAX", 300)
    cluster, leader, _ = elected(profile=Profile(turn_us=(5_000, 5_000), delay_us=(100, 100)))
    state, random = cluster.process(leader).server.raft.state, Random(1)
    for count in (1, 4, 5, 8, 9, *random.choices(range(20), k=20)):
        before, expected, size = state.log.last_index, [[]], 0
        calls = []
        for number in range(count):
            value = b"%02d" % number + bytes(random.choice((0, 0, 30, 100, 300)))
            calls.append(cluster.request(leader, "set", key=b"k", value=value))
            frame_bytes = len(calls[-1].frames[-1])
            if expected[-1] and (len(expected[-1]) == 4 or size + frame_bytes > 300):
                expected.append([])
                size = 0
            expected[-1].append(value)
            size += frame_bytes

        cluster.run_until(lambda calls=calls: all(call.done for call in calls))

        entries = [one for one in state.log.entries if one.index > before]
        found = [[one.value for one in decode_commands(entry.data)] for entry in entries]
        assert [values for values in found if values] == [values for values in expected if values]
        assert {call.outcome for call in calls} <= {"ok"}


def test_leadership_loss_answers_all_pending_writes_as_unknown() -> None:
    cluster, leader, _ = elected()
    isolate(cluster, leader)
    writes = [cluster.request(leader, "incr", key=b"hits", timeout_ms=60_000) for _ in range(5)]
    reads = [cluster.request(leader, "get", key=b"hits", timeout_ms=60_000) for _ in range(5)]

    waited_ms = cluster.run_until(lambda: all(call.done for call in writes))

    assert {call.outcome for call in writes} == {"timeout/unknown"}
    assert not any(call.done for call in reads), "they had no effect, so they may ask the next"
    assert waited_ms <= 320, "an election timeout, not the minute that they had"
    assert not cluster.process(leader).server.raft.is_leader


def test_overwritten_uncommitted_write_is_applied_on_no_node() -> None:
    """§5.3, Figure 7."""
    cluster, leader, followers = elected()
    isolate(cluster, leader)
    call = cluster.request(leader, "set", key=b"a", value=b"lost")
    cluster.run_until(lambda: call.done)
    cluster.run_until(lambda: cluster.leader() in followers)
    kept = cluster.request(followers[0], "set", key=b"a", value=b"kept")
    cluster.run_until(lambda: kept.done)

    cluster.heal()
    cluster.elect()

    assert (call.outcome, kept.outcome) == ("timeout/unknown", "ok")
    for name in cluster.names:
        assert cluster.ask(name, "get", key=b"a", read="local")["value"] == b"kept"
    assert len(set(cluster.digests().values())) == 1


@pytest.mark.slow
@pytest.mark.parametrize("power", [False, True], ids=["kill -9", "power cut"])
def test_crash_of_all_nodes_loses_no_acknowledged_write(power: bool) -> None:  # noqa: FBT001 - a parameter of the table
    cluster, _, _ = elected(seed=7)
    acknowledged = unknown = 0
    for _ in range(5):
        calls = [
            cluster.request(cluster.names[number % 3], "incr", key=b"hits") for number in range(30)
        ]
        cluster.run_until(lambda: sum(call.done for call in calls) >= 10)  # noqa: B023 - run now
        for name in cluster.names:
            cluster.kill(name, power=power)
        cluster.run_ms(10)
        acknowledged += sum(call.outcome == "ok" for call in calls)
        unknown += sum(call.outcome != "ok" for call in calls)
        cluster.up()
        cluster.elect()

    value = int(counter(cluster, "n1") or 0)

    assert acknowledged >= 50
    assert acknowledged <= value <= acknowledged + unknown
    assert len(set(cluster.digests().values())) == 1
