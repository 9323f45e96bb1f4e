"""Requests that share an entry, a read index round or a watch's result, at one node."""

from random import Random

import pytest

from orchestrator.verification.simulation.profile import Profile
from raftcache.common.formats.redis_databases import CHANNELS_PREFIX
from raftcache.node.requests import log_entries, notifications, read_queue, watch_histories
from raftcache.operations import SUBSCRIPTIONS_OP
from raftcache.store.state import history
from tests.support.effort import scaled
from tests.support.simulated_nodes import commit_index, configure, open_session, ready

pytestmark = pytest.mark.parametrize("seed", range(scaled(5)))

IN_ORDER = Profile(nodes=1, durability="memory", delay_us=(1, 1))
KEYS = [b"redis/0/a", b"redis/0/ab", b"redis/1/a", CHANNELS_PREFIX + b"news"]
EVENTS = [[database, event] for database in (0, 1) for event in ("set", "del")]
HOUR_MS = 3_600_000
OF_THE_MOMENT = {"id", "store_rev", "index", "message"}


class Node:
    def __init__(self):
        self.cluster, self.name, _ = ready(1, IN_ORDER)
        self.cluster.checks.enabled = False

    def send(self, requests):
        return [self.cluster.request(self.name, **request) for request in requests]

    def replies(self, calls):
        self.cluster.run_until(lambda: all(call.done for call in calls))
        return [
            {name: value for name, value in call.reply.items() if name not in OF_THE_MOMENT}
            for call in calls
        ]

    def together(self, requests):
        return self.replies(self.send(requests))

    def one_by_one(self, requests):
        return [self.ask(**request) for request in requests]

    def ask(self, **request):
        return self.together([request])[0]

    def contents(self):
        items = self.ask(op="range", prefix=b"")["items"]
        return [item | {"ttl_ms": round((item.get("ttl_ms") or 0) / HOUR_MS)} for item in items]


def random_change(random):
    key = random.choice(KEYS)
    if random.random() < 0.3:
        return {"op": "delete", "key": key}
    return {"op": "set", "key": key, "value": b"%d" % random.randrange(3)}


def random_write(random):
    key, change = random.choice(KEYS), random_change(random)
    expiry = {"op": "set_deadline", "key": key, "ttl_ms": 9 * HOUR_MS, "unix_ms": 2**41}
    return random.choice(
        [
            change,
            change | random.choice([{"prev": True}, {"if_value": b"1"}, {"if_mod_rev": 0}]),
            {"op": "incr", "key": key.decode(), "json": random.random() < 0.5},
            {"op": "batch", "ops": [change, {"op": "incr", "key": key}]},
            {"op": "txn", "then": [change]},
            expiry | {"waited_ms": random.randrange(3) * HOUR_MS},
        ]
    )


def numbered(write, session, seq):
    if session is None:
        return write
    if write["op"] != "batch":
        return write | {"session": session, "seq": seq}
    ops = [op | {"seq": number} for number, op in enumerate(write["ops"], seq)]
    return write | {"session": session, "ops": ops}


def test_writes_of_several_sessions_and_their_retransmissions(seed, monkeypatch):
    monkeypatch.setattr(log_entries, "ENTRY_WORK_MAX", 7)
    random, merged, separate = Random(seed), Node(), Node()
    for node in (merged, separate):
        sessions = [open_session(node.cluster, node.name) for _ in range(2)]
    sent = []
    for first in range(1, 100, 8):
        writes = random.sample(sent, min(2, len(sent)))
        for seq in range(first, first + 8, 2):
            write = random_write(random)
            senders = random.choices([None, *sessions], k=3)
            writes += [numbered(write, session, seq) for session in senders]
        sent += writes

        with monkeypatch.context() as patch:
            patch.setattr("raftcache.node.retransmissions.writes.REMEMBERED_WRITES_MAX", 0)
            expected = separate.one_by_one(writes)
        assert merged.together(writes) == expected
        assert merged.contents() == separate.contents()
    assert commit_index(merged.cluster, "n1") < commit_index(separate.cluster, "n1") / 2


@pytest.mark.parametrize("max_job_percent", [50, 100])
def test_producers_and_workers_at_the_memory_limit(seed, max_job_percent):
    random, merged, separate = Random(seed), Node(), Node()
    limits = {"cache_bytes": 20_000, "eviction": "none", "never_evict": ("redis/15/",)}
    for node in (merged, separate):
        configure(node.cluster, node.name, max_job_percent=max_job_percent, **limits)
        node.cluster.run_ms(1_500)
    kinds = ["new_job", "delayed_job", "other", "merged", "worker"]
    outcomes = set()
    for first in range(0, 80, 10):
        writes = []
        for number in range(first, first + 10):
            key, size = b"redis/%d/%d" % (random.choice([0, 15, 15]), number), random.randrange(600)
            write = {"op": "set", "key": key, "value": bytes(size)}
            writes.append({"op": "group", "do": [write], "job_write": random.choice(kinds)})

        expected = [reply.get("error") for reply in separate.one_by_one(writes)]
        assert [reply.get("error") for reply in merged.together(writes)] == expected
        outcomes.update(expected)
    assert outcomes == {None, "over_quota"}


def test_reads_of_one_round(seed, monkeypatch):
    monkeypatch.setattr(read_queue, "REPLY_BYTES_PER_TURN", 600)
    random, node = Random(seed), Node()
    node.together([random_change(random) for _ in range(20)])
    reads = []
    for key in random.choices(KEYS, k=8):
        reads += [
            {"op": "get", "key": key.decode(), "json": random.random() < 0.5},
            {"op": "range", "prefix": key, "at_rev": random.randint(1, 9)},
            {"op": "group", "do": [{"op": "stat", "key": key}]},
            {"op": "watch", "key": key, "wait_ms": 0},
        ]
    random.shuffle(reads)

    assert node.together(reads) == node.one_by_one(reads)
    assert node.cluster.process(node.name).server.router.load == (0, 0, 0)


def random_watch(random):
    if random.random() < 0.4:
        scope = {"prefix": CHANNELS_PREFIX, "notify": random.sample(EVENTS, random.randint(0, 2))}
    else:
        scope = {random.choice(["key", "prefix"]): random.choice(KEYS)}
    return {"op": "watch", "prev": random.random() < 0.5, **scope}


def test_watches_with_different_scopes_options_and_positions(seed, monkeypatch):
    random, merged, separate = Random(seed), Node(), Node()
    next_rev = 1
    for _ in range(3):
        positions = [random.randint(1, next_rev), next_rev, next_rev, next_rev + 2]
        watches = [random_watch(random) | {"from_rev": random.choice(positions)} for _ in range(40)]
        changes = {"op": "batch", "ops": [random_change(random) for _ in range(8)]}

        calls = merged.send([watch | {"wait_ms": 100} for watch in watches])
        merged.cluster.run_ms(20)
        merged.ask(**changes)
        replies = merged.replies(calls)

        with monkeypatch.context() as patch:
            patch.setattr(watch_histories, "HISTORIES_MAX", 0)
            polls = [watch | {"wait_ms": 0} for watch in watches]
            before = separate.one_by_one(polls)
            separate.ask(**changes)
            after = separate.one_by_one(polls)
        for watch, reply, early, late in zip(watches, replies, before, after, strict=True):
            assert reply == (early if early["events"] or early.get("notifications") else late), (
                watch
            )
        next_rev = min(reply["next_rev"] for reply in after)


def test_gateways_that_read_notifications_at_different_speeds(seed, monkeypatch):
    monkeypatch.setattr(history, "CHANGED_KEYS_BYTES_MAX", 300)
    monkeypatch.setattr(notifications, "PAGE_BYTES", 400)
    random, node, written = Random(seed), Node(), []
    positions, received = [1, 1, 1], [[], [], []]

    def poll(gateway):
        # The simulator would use a new connection for each request.
        monkeypatch.setattr(
            "raftcache.node.requests.watches._client_of", lambda _: (0, b"%d" % gateway)
        )
        wanted = {"prefix": CHANNELS_PREFIX, "notify": [[gateway, "set"]]}
        reply = node.ask(op="watch", from_rev=positions[gateway], wait_ms=0, **wanted)
        positions[gateway] = reply["next_rev"]
        received[gateway] += reply.get("notifications", ())

    for gateway in random.sample(range(3), 3):
        poll(gateway)
    for _ in range(15):
        for database in random.choices(range(3), k=random.randrange(12)):
            written.append([len(written) + 1, database, "set", b"a"])
            node.ask(op="set", key=b"redis/%d/a" % database, value=b"")
        gateway = random.randrange(3)
        for _ in range(1 + 3 * gateway):
            poll(gateway)

    for gateway in range(3):
        while positions[gateway] <= len(written):
            poll(gateway)
        assert received[gateway] == [change for change in written if change[1] == gateway]


def test_gateways_that_fetch_subscription_updates_at_different_times(seed):
    random, node = Random(seed), Node()
    positions = dict.fromkeys("abc", 0)
    for gateway in positions:
        epoch = node.ask(op=SUBSCRIPTIONS_OP, gateway=gateway)["epoch"]
    for number in range(1, 12):
        sender, *readers = random.sample(list(positions), 3)
        update = {"op": SUBSCRIPTIONS_OP, "gateway": sender, "update": b"%d" % number}
        [sent] = node.send([update | {"wait_ms": 1_000}])
        for reader in readers:
            node.cluster.run_ms(5)
            assert not sent.done
            poll = {"op": SUBSCRIPTIONS_OP, "gateway": reader, "epoch": epoch}
            updates = node.ask(**poll, after=positions[reader])["updates"]
            assert updates == [[number, sender, update["update"]]]
            positions[reader] = number
            node.ask(**poll, after=number)
        assert node.replies([sent])[0]["epoch"] == epoch
