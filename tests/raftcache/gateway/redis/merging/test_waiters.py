"""Blocked commands and subscribers, which share the watches and the reads of their gateway."""

from fnmatch import fnmatchcase
from itertools import product
from random import Random

import pytest

from raftcache.gateway.redis.blocking import key_watches
from raftcache.gateway.redis.blocking.busy_keys import BusyKeys
from raftcache.operations import HELD_PREFIX
from raftcache.store.collections.streams import pack_id
from tests.raftcache.store.elements import add_scores, push
from tests.support.effort import scaled
from tests.support.redis_cluster import JOBS, has_reply, read, run, send
from tests.support.waiting import wait_until

from .connections import expand

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("seed", range(scaled(3)))]


def block(gateway, calls):
    """Block the connections in this order."""

    def blocked():
        queued = map(list, list(gateway.state.waiters._queues._by_key.values()))
        return {waiter for waiters in queued for waiter in waiters if waiter.is_blocked}

    for call in calls:
        before = blocked()
        send(*call)
        wait_until(lambda before=before: blocked() - before, "the command blocks")


def test_pops_with_different_ends_counts_and_types(gateway, seed, monkeypatch):
    """Their acknowledgements share a commit with each other, and with the next write."""
    monkeypatch.setattr(key_watches, "WATCHES_MAX", 2)
    random = Random(seed)
    pops = ["BLPOP|BRPOP none| k|kk 0", "BLMPOP 0 1 k|kk LEFT|RIGHT COUNT 2|3"]
    pops += ["BLMOVE k moved LEFT|RIGHT LEFT|RIGHT 0", "BZPOPMIN|BZPOPMAX z 0"]
    scores = {b"%d" % number: number for number in range(30)}
    fill = []
    for prefix in (b"redis/0/", b"redis/%d/" % JOBS):
        fill += [push(prefix + name, *scores) for name in (b"k", b"kk")]
        fill.append(add_scores(prefix + b"z", scores))
    writers = [gateway.connect(database) for database in (0, JOBS)]
    calls = [
        (gateway.connect(database, random.choice([2, 3])), expand(random, random.choice(pops)))
        for database in random.choices([0, JOBS], k=10)
    ]

    def outcome(serve):
        gateway.node.ask("group", do=fill)  # As if at another gateway.
        replies = serve(calls), gateway.together([(writer, "INCR n") for writer in writers])
        wait_until(lambda: not any(key.startswith(HELD_PREFIX) for key in gateway.store.values))
        return replies, gateway.node.contents(), gateway.wire.ask("FLUSHALL")

    separate = outcome(gateway.one_by_one)
    of_another_type = gateway.connect()
    block(gateway, [(of_another_type, "BZPOPMIN k 0"), *calls])

    assert outcome(lambda calls: [read(wire, 1) for wire, _ in calls]) == separate
    assert not has_reply(of_another_type)


@pytest.mark.parametrize("later", ["PING", "DEL s", "XDEL s 5"])
def test_readers_and_groups_at_different_positions(gateway, seed, later, monkeypatch):
    """Clients ahead of a new entry stay blocked. The others get it before it is removed."""
    random = Random(seed)
    if later != "PING":  # Only the later command can then serve the clients.
        monkeypatch.setattr(gateway.state.waiters._queues._watches, "_on_change", lambda _key: None)
    positions = {"g": 0, "h": 4, "ahead": 5, "far": 9}
    groups = [f"XGROUP CREATE s {group} {start} MKSTREAM" for group, start in positions.items()]
    consumer = "XREADGROUP GROUP {} a|b COUNT 1|2 NOACK| BLOCK 0 STREAMS s >".format
    ahead = ["XREAD BLOCK 0 STREAMS s 5|9", consumer("ahead"), consumer("far")]
    behind = ["XREAD COUNT 1|2 BLOCK 0 STREAMS s 0|4", consumer("g"), consumer("h")]

    def call(template):
        return gateway.connect(0, random.choice([2, 3])), expand(random, template)

    for templates in [behind[:1], behind[1:2], behind]:
        gateway.reset()
        served, unserved = list(map(call, templates)), list(map(call, random.sample(ahead, 2)))
        run(gateway.wire, "; ".join(groups))
        block(gateway, random.sample(served + unserved, len(served) + 2))
        run(gateway.wire, f"XADD s 5 f v; {later}")
        replies = [read(wire, 1) for wire, _ in served]

        run(gateway.wire, "; ".join(["DEL s", *groups, "XADD s 5 f v"]))
        assert replies == gateway.one_by_one(served)


TOPICS = ["news", "n*", "__keyspace@0__:a", "__keyspace@1__:*", "__keyspace@*__:b"]
TOPICS += ["__keyevent@0__:set", "__keyevent@1__:del", "__keyevent@*__:del"]


def pushes_until_end(wire):
    """Return the lines of each push up to the message ``end``."""
    pushes = []
    while b"end" not in (sent := wire.read()).split():
        pushes.append((sent[:1], *sent.decode().split()[2::2]))
    return sorted(pushes)


def pushes_for(subscriptions, protocol, messages):
    """Return what a gateway's only subscriber would get."""
    start = b">" if protocol == 3 else b"*"
    return sorted(
        (start, *(("pmessage", topic) if is_pattern else ("message",)), channel, text)
        for channel, text in messages
        for topic, is_pattern in subscriptions
        if (fnmatchcase(channel, topic) if is_pattern else channel == topic)
    )


def test_subscribers_that_come_and_go(gateway, seed):
    random = Random(seed)
    protocols = {gateway.connect(0, protocol): protocol for protocol in (2, 3, 2)}
    subscriptions = {wire: set() for wire in protocols}
    gateway.together([(wire, f"SUBSCRIBE own{n}") for n, wire in enumerate(protocols)])
    writes, messages = ["PUBLISH news text"], [("news", "text")]
    for database, key in [(0, "a"), (0, "b"), (1, "a")]:
        writes += [f"SELECT {database}", f"SET {key} 1", f"DEL {key}"]
        for event in ("set", "del"):
            messages.append((f"__keyspace@{database}__:{key}", event))
            messages.append((f"__keyevent@{database}__:{event}", key))

    for _ in range(25):
        changes, topics = [], random.sample(TOPICS, 2)
        for wire, own in subscriptions.items():
            leaves = random.random() < len(own) / 2
            new = random.choice(topics), random.random() < 0.6
            topic, is_pattern = chosen = random.choice(sorted(own)) if leaves else new
            (own.remove if leaves else own.add)(chosen)
            changes.append((wire, f"{'P' * is_pattern}{'UN' * leaves}SUBSCRIBE {topic}"))
        gateway.together(changes)
        if random.random() < 0.3:  # This leaves a second poll, which returns the same messages.
            run(gateway.wire, "SUBSCRIBE __keyevent@2__:set; UNSUBSCRIBE")

        run(gateway.wire, "; ".join(writes + [f"PUBLISH own{n} end" for n in range(3)]))

        for wire, own in subscriptions.items():
            assert pushes_until_end(wire) == pushes_for(own, protocols[wire], messages)


def test_a_gap_closes_only_the_subscribers_of_its_event(gateway, seed):
    random = Random(seed)
    database, event = random.randrange(2), random.choice(["set", "del"])
    channels = [f"__keyevent@{database}__:{event}", *(f"__keyspace@{database}__:{k}" for k in "ab")]
    topics = {gateway.connect(): topic for topic in random.sample(TOPICS * 2, 12)}
    gateway.together(
        [(wire, f"PSUBSCRIBE {topic}; SUBSCRIBE end") for wire, topic in topics.items()]
    )

    def with_gap(_request, reply):
        gaps = [[change["rev"], database, event, None] for change in reply.get("events", ())]
        return reply | {"notifications": gaps} if gaps else reply

    gateway.node.edit = with_gap
    run(gateway.wire, "PUBLISH end now")

    for wire, topic in topics.items():
        assert wire.is_closed() == any(fnmatchcase(channel, topic) for channel in channels), topic


def test_each_group_of_each_stream_has_its_own_position(gateway, seed, monkeypatch):
    """``XDEL`` waits for the blocked consumers unless all their groups have passed its entry."""
    random, waiters = Random(seed), gateway.state.waiters
    monkeypatch.setattr(waiters.polls, "_positions", BusyKeys(3_600))
    streams = ["s", "t"]
    positions = dict.fromkeys(product(streams, "gh"), 0)
    setup = [f"XADD {key} {number} f v" for key in streams for number in range(1, 40)]
    run(gateway.wire, "; ".join(setup + [f"XGROUP CREATE {k} {g} 0" for k, g in positions]))
    monkeypatch.setattr(waiters._queues, "groups_of", lambda _key: [b"g", b"h"])

    for key, group in random.choices(list(positions), k=12):
        count = random.randint(1, 3)
        run(gateway.wire, f"XREADGROUP GROUP {group} c COUNT {count} STREAMS {key} >")
        positions[key, group] += count

        for stream, number in product(streams, range(1, 40)):
            is_new = number > min(positions[stream, "g"], positions[stream, "h"])
            assert waiters.may_receive(f"redis/0/{stream}".encode(), pack_id(number, 0)) == is_new


def test_a_shared_watch_reports_each_of_its_keys(gateway, seed, monkeypatch):
    monkeypatch.setattr(key_watches, "WATCHES_MAX", 5)
    random = Random(seed)
    keys = random.sample(list(map(bytes, product(b"abc", repeat=3))), 15)
    changed = set()
    watches = key_watches.KeyWatches(gateway.state.backend, keys, bool, changed.add, changed.add)

    async def watch(key):
        watches.watch(key)

    for key in random.sample(keys, len(keys)):
        gateway.gateway.run(watch(key))
        wait_until(lambda key=key: key in changed, "the watch reports its start")
    for key in random.sample(keys, len(keys)):
        changed.clear()
        gateway.node.ask(**push(key, b"job"))
        wait_until(lambda key=key: key in changed, "the write is reported")
    keys.clear()
