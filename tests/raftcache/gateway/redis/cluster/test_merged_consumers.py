"""Merged commands of consumers have the results and the effect of the separate commands."""

from itertools import chain
from random import Random

import pytest

from raftcache.gateway.redis.cluster.merged_consumers import MergedConsumers
from raftcache.store.collections import actions as a
from raftcache.store.collections.streams import pack_id
from tests.raftcache.store.elements import Store, read, write
from tests.support.effort import scaled


def random_commands(random):
    """Return deliveries or acknowledgements for several groups, with other commands in between."""
    delivers, limit, no_ack = random.random() < 0.6, random.randint(1, 3), random.random() < 0.2
    commands = []
    for _ in range(12):
        group, consumer = random.choice([b"g", b"h", b"missing"]), b"%d" % random.randrange(4)
        ids = [pack_id(1, random.randrange(20)) for _ in range(random.randint(1, 3))]
        actions = [
            a.Deliver(group, consumer, limit, no_ack=no_ack)
            if delivers
            else a.Acknowledge(group, ids)
        ]
        if random.random() < 0.1:
            actions += [a.AddEntry(random.randbytes(2), 1), a.SetGroupId(group, ids[0])]
        commands.append([write(b"s", "stream", action) for action in actions])
    return commands


def seen_by_clients(results):
    return [
        [result[name] for name in ("unmet", "count", "members", "values")] for result in results
    ]


@pytest.mark.parametrize("seed", range(scaled(5)))
def test_merging_changes_no_result(seed):
    random, separate, together = Random(seed), Store(), Store()
    for store in (separate, together):
        for group in (b"g", b"h"):
            store(write(b"s", "stream", a.CreateGroup(group, creates_stream=True)))
    saved = 0
    for _ in range(60):
        commands = random_commands(random)
        merged = MergedConsumers(commands)
        expected = separate(op="group", do=[*chain(*commands)])["results"]
        results = together(op="group", do=merged.operations())["results"]

        assert seen_by_clients(merged.split(results)) == seen_by_clients(expected)
        for listing in (a.ListGroups(), a.ListGroupDetails()):
            assert together(read(b"s", listing))["rows"] == separate(read(b"s", listing))["rows"]
        saved += len(expected) - len(results)
    assert saved > 100
