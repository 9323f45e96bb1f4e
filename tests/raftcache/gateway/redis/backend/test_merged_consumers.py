"""Merged commands of consumers have the results and the effect of the separate commands."""

from itertools import chain, product
from random import Random

import pytest

from raftcache.gateway.redis.backend.merged_consumers import MergedConsumers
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


def compare(commands, separate, together):
    """Execute commands with and without merging, and return how many operations were saved."""
    merged = MergedConsumers(commands)
    expected = separate(op="group", do=list(chain(*commands)))["results"]
    results = together(op="group", do=merged.operations())["results"]

    assert seen_by_clients(merged.split(results)) == seen_by_clients(expected), commands
    keys = {operation["key"] for operation in chain(*commands)}
    for key, listing in product(keys, [a.ListGroups(), a.ListGroupDetails()]):
        assert together(read(key, listing))["rows"] == separate(read(key, listing))["rows"], (
            commands
        )
    return len(expected) - len(results)


@pytest.mark.parametrize("seed", range(scaled(5)))
def test_merging_changes_no_result(seed):
    random, separate, together = Random(seed), Store(), Store()
    for store in (separate, together):
        for group in (b"g", b"h"):
            store(write(b"s", "stream", a.CreateGroup(group, creates_stream=True)))
    saved = 0
    for _ in range(60):
        saved += compare(random_commands(random), separate, together)
    assert saved > 100


DELIVERY = write(b"s", "stream", a.Deliver(b"g", b"first", 2))
ACKNOWLEDGEMENT = write(b"s", "stream", a.Acknowledge(b"g", [pack_id(1, 0)]))
DIFFERENCES = {
    "key": {"key": b"t"},
    "quiet": {"quiet": True},
    "consumer": {"action": a.Deliver(b"g", b"second", 2)},
    "group of a delivery": {"action": a.Deliver(b"h", b"first", 2)},
    "limit": {"action": a.Deliver(b"g", b"first", 1)},
    "no limit": {"action": a.Deliver(b"g", b"first")},
    "after": {"action": a.Deliver(b"g", b"first", 2, after=pack_id(0, 0))},
    "no_ack": {"action": a.Deliver(b"g", b"first", 2, no_ack=True)},
    "group of an acknowledgement": {"action": a.Acknowledge(b"h", [pack_id(1, 0)])},
    "IDs": {"action": a.Acknowledge(b"g", [pack_id(1, 0), pack_id(1, 1)])},
}


def store_with_pending_entries():
    actions = [a.AddEntry(b"%d" % number, 1) for number in range(12)]
    for group in (b"g", b"h"):
        actions += [a.CreateGroup(group, pack_id(0, 0)), a.Deliver(group, b"first", 2)]
    store = Store()
    store(op="group", do=[write(key, "stream", each) for key in (b"s", b"t") for each in actions])
    return store


@pytest.mark.parametrize("difference", DIFFERENCES)
@pytest.mark.parametrize("plain", [DELIVERY, ACKNOWLEDGEMENT], ids=["delivery", "acknowledgement"])
def test_each_command_of_a_request_keeps_its_own_options(plain, difference):
    commands = [[plain]] * 2 + [[plain | DIFFERENCES[difference]]] * 2

    for ordered in (commands, commands[::-1]):
        assert compare(ordered, store_with_pending_entries(), store_with_pending_entries()) > 0
