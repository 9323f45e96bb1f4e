"""Consumer groups agree with the simulator's model, in one store and in simulated clusters."""

from collections import Counter
from random import Random

import msgspec
import pytest

from orchestrator.verification.simulation.invariants.model_collections import execute
from orchestrator.verification.simulation.invariants.stored_collections import as_model
from orchestrator.verification.simulation.run import RunOptions
from orchestrator.verification.simulation.workload.group_requests import GroupRequests
from raftcache.store.collections import actions
from raftcache.store.machine import StateMachine
from raftcache.store.model import commands
from tests.support.effort import scaled

from .helpers import run_and_check

KEY = b"stream"


def draw_commands(requests):
    return [
        commands.CollectionWrite(KEY, "stream", requests.writing_action(), quiet=False),
        commands.CollectionRead(KEY, "stream", requests.reading_action()),
    ]


def apply(store, command, now_ms):
    return store.apply(store.last_applied + 1, commands.encode_commands([command], now_ms))[0]


def compare_random_actions(seed):
    """Run actions in a store and in the model. Yield the type of each action that had a result."""
    requests, store, model = GroupRequests(Random(seed)), StateMachine(), None
    apply(store, commands.RaiseVersion(commands.COMMAND_VERSION), 0)
    for now_ms in range(0, 4_000, 10):
        ops = draw_commands(requests)
        results = apply(store, commands.Batch(tuple(ops)), now_ms).results
        for op, result in zip(ops, results, strict=True):
            model, expected = execute("stream", model, op.action, now_ms)
            found = {name: getattr(result.outcome, name) for name in expected}
            assert msgspec.msgpack.decode(msgspec.msgpack.encode(found)) == expected, op
            requests.learn({}, {"last_id": found["last_id"]})
            if found["count"] or found.get("updated"):
                yield type(op.action)
        record = store.keyspace.get(KEY)
        assert as_model(record and record.value) == model, ops


@pytest.mark.slow
def test_each_action_agrees_with_the_model():
    seeds = range(max(5, scaled(5)))

    effective = {action for seed in seeds for action in compare_random_actions(seed)}

    # That listing only combines the other listings.
    assert actions.GROUP_ACTIONS - effective == {actions.ListGroupDetails}


@pytest.mark.slow
def test_groups_agree_with_the_model_through_snapshots_and_lost_replies():
    counts = Counter()

    for seed in range(1, 1 + max(4, scaled(4))):
        counts.update(run_and_check(seed, RunOptions(profile="consumer_groups")).counts)

    assert counts["collection numbered ok"] > 100
    assert counts["collection_read numbered ok"] > 30
    assert counts["collection numbered timeout/unknown"] > 0
    assert counts["snapshot_installed"] > 0
