"""The work of one turn is limited (``node/turn_budget.py``)."""

from typing import Any

import pytest

from orchestrator.verification.simulation.profile import Profile
from raftcache.node import server as server_module
from raftcache.node.interfaces import Effects
from raftcache.node.raft_driver import LONG_BYTES
from raftcache.node.requests.log_entries import ENTRY_WORK_MAX
from raftcache.node.server import Server
from raftcache.node.turn_budget import APPLY_STEPS, Budget
from raftcache.store.model.commands import (
    RANGE_WORK,
    Batch,
    Delete,
    DeleteRange,
    Get,
    Set,
    Txn,
    decode_commands,
)
from tests.support.simulated_nodes import counter, elected

TOGETHER = Profile(turn_us=(5_000, 5_000), delay_us=(100, 100))
"""Turns so far apart that many requests come in between two of them."""


def turns_of(server: Server) -> list[tuple[int, int]]:
    """Return a list that collects the applied entries and the replies of each turn."""
    found: list[tuple[int, int]] = []
    take_turn = server.apply_and_reply

    def turn() -> Effects:
        before = server.store.last_applied
        effects = take_turn()
        found.append((server.store.last_applied - before, len(effects.replies)))
        return effects

    server.apply_and_reply = turn
    return found


def test_no_message_waits_while_long_entries_are_applied() -> None:
    cluster, leader, _ = elected(profile=Profile(turn_us=(500, 1_500)))
    waited: list[bool] = []
    for name in cluster.names:
        server = cluster.process(name).server

        def apply(index: int, data: bytes, server: Server = server, do: Any = server.store.apply):
            if len(data) >= LONG_BYTES:
                waited.append(server.outbox.has_any)
            return do(index, data)

        server.store.apply = apply

    calls = []
    for number in range(50):
        value = bytes(LONG_BYTES)
        calls.append(cluster.request(leader, "set", key=b"%d" % number, value=value))
        cluster.run_ms(1)
    cluster.run_until(lambda: all(call.done for call in calls))
    cluster.run_until(cluster.is_settled)

    assert {call.outcome for call in calls} == {"ok"}
    assert len(waited) >= 50
    assert not any(waited)


def test_a_long_backlog_is_applied_in_steps() -> None:
    cluster, leader, (follower, _) = elected()
    cluster.pause(follower)
    for _ in range(5 * APPLY_STEPS):
        assert cluster.ask(leader, "incr", key=b"hits")["ok"]
    turns = turns_of(cluster.process(follower).server)
    cluster.resume(follower)

    assert counter(cluster, follower) == b"%d" % (5 * APPLY_STEPS)
    assert sum(applied for applied, _ in turns) >= 5 * APPLY_STEPS
    assert max(applied for applied, _ in turns) == APPLY_STEPS


def test_many_long_reads_are_answered_in_steps() -> None:
    cluster, leader, _ = elected(profile=TOGETHER)
    assert cluster.ask(leader, "set", key=b"a", value=b"1")["ok"]
    turns = turns_of(cluster.process(leader).server)

    calls = [cluster.request(leader, "range", start=b"", end=b"z") for _ in range(5 * APPLY_STEPS)]
    cluster.run_until(lambda: all(call.done for call in calls))

    assert {call.outcome for call in calls} == {"ok"}
    assert max(replies for _, replies in turns) == APPLY_STEPS


def test_forwarded_requests_are_processed_in_limited_bytes_per_turn(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(server_module, "FORWARDED_BYTES_PER_TURN", 1_000)
    cluster, leader, (follower, _) = elected(profile=TOGETHER)
    log = cluster.process(leader).server.raft.state.log
    before = log.last_index

    value = bytes(600)
    calls = [cluster.request(follower, "set", key=b"a", value=value) for _ in range(10)]
    cluster.run_until(lambda: all(call.done for call in calls))

    assert {call.outcome for call in calls} == {"ok"}
    sizes = [len(decode_commands(entry.data)) for entry in log.entries if entry.index > before]
    assert max(sizes) == 2


def test_stopping_leader_answers_forwarded_requests(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(server_module, "FORWARDED_BYTES_PER_TURN", 1)
    cluster, leader, (follower, _) = elected(profile=TOGETHER)
    calls = [cluster.request(follower, "set", key=b"a", value=b"1") for _ in range(10)]
    cluster.run_until(lambda: bool(cluster.process(leader).server.raft.state.log.entries[-1].data))
    cluster.stop(leader)

    cluster.run_until(lambda: all(call.done for call in calls))

    assert "silence" not in {call.outcome for call in calls}


def test_operations_per_entry_are_limited() -> None:
    cluster, leader, _ = elected(profile=TOGETHER)
    log = cluster.process(leader).server.raft.state.log
    before = log.last_index
    ops = [{"op": "delete", "key": b"%d" % number} for number in range(300)]

    calls = [cluster.request(leader, "batch", ops=ops) for _ in range(10)]
    cluster.run_until(lambda: all(call.done for call in calls))

    assert {call.outcome for call in calls} == {"ok"}
    entries = [decode_commands(entry.data) for entry in log.entries if entry.index > before]
    works = [sum(command.work() for command in commands) for commands in entries]
    assert max(works) == ENTRY_WORK_MAX // 300 * 300


SET = Set(b"a", b"1")


@pytest.mark.parametrize(
    ("command", "work"),
    [
        (SET, 1),
        (Batch([SET, SET, Get(b"a")]), 3),
        (Batch([SET, DeleteRange(b"a", b"b")]), 1 + RANGE_WORK),
        (Txn([], [SET, SET], [Delete(b"a")]), 2),
    ],
)
def test_work_is_counted_in_operations_on_single_keys(command: Any, work: int) -> None:
    assert command.work() == work


def test_budget_uses_the_injected_clock() -> None:
    now_ms = 0.0
    budget = Budget(lambda: now_ms / 1_000)

    budget.begin()
    now_ms = 9.0
    assert not budget.is_used_up
    now_ms = 10.0
    assert budget.is_used_up
