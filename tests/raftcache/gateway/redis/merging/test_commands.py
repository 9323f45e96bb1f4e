"""Redis commands that share a request, an operation or the commit of a script."""

import re
from random import Random

import pytest

from raftcache.store.collections.consumer_groups import deliveries
from tests.support.effort import scaled
from tests.support.fake_node import refusal
from tests.support.redis_cluster import JOBS, OK, is_write, run

from .connections import as_script, expand

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("seed", range(scaled(3)))]

STRINGS = ["SET k 1|text NX|XX| GET| KEEPTTL|", "SETEX k 9999 2", "INCR|GET|GET|DEL|PERSIST k"]
STRINGS += ["EXPIRE k 9999 NX|XX|", "APPEND k 1"]
LISTS = ["LPUSH|RPUSH|RPUSHX|LPUSHX k a|b|c d|e|", "LPUSH|RPUSH k f g h", "LPOP|RPOP k 2|"]
HASHES = ["HSET|HSETNX k a|b|c 1|2|3"] * 3 + ["HDEL k a|b|c", "HGETALL k"]
SCORES = ["ZADD k NX|XX|GT|LT|| INCR||| 1|2|3|4 a|b|c"] * 4 + ["ZPOPMIN|ZPOPMAX k", "ZSCORE k a"]
FAMILIES = [STRINGS, LISTS, HASHES, SCORES]


def compare(gateway, rounds):
    """Compare the replies and the keys after each round of calls, with and without merging."""
    outcomes, counts = [], []
    for execute in (gateway.together, gateway.one_by_one):
        assert gateway.wire.ask("FLUSHALL") == OK
        gateway.forget_requests()
        outcomes.append([(execute(calls), gateway.node.contents()) for calls in rounds])
        counts.append(len(gateway.writes))
    for calls, merged, separate in zip(rounds, *outcomes, strict=True):
        assert merged == separate, [text for _, text in calls]
    assert counts[0] < counts[1], "no writes were merged"


def random_form(random, commands):
    first, second = commands
    forms = [first, f"{first}; {second}", f"MULTI; {first}; {second}; EXEC"]
    scripts = [as_script(first), as_script(first, "EVAL_RO"), f"{as_script(first)}; {second}"]
    return random.choice(forms + scripts)


def test_connections_with_different_databases_protocols_and_roles(gateway, seed):
    random = Random(seed)
    roles = ["read", "write", "admin", "write"] * 2
    databases = [*range(len(roles) - 1), JOBS]
    wires = [
        gateway.connect(database, random.choice([2, 3]), role)
        for database, role in zip(databases, roles, strict=True)
    ]
    families = {wire: random.choice(FAMILIES) for wire in wires}

    def call(wire):
        commands = [expand(random, random.choice(families[wire])) for _ in range(2)]
        return wire, random_form(random, commands)

    compare(gateway, [list(map(call, random.sample(wires, 8))) for _ in range(12)])


def test_transactions_of_which_some_watch_a_changed_key(gateway, seed):
    random, rounds = Random(seed), []
    wires = [gateway.connect(database) for database in range(6)]
    for _ in range(5):
        starts = ["MULTI", "WATCH w; MULTI", "WATCH w; INCR w; MULTI"]
        bodies = ["INCR k", as_script("INCR k"), as_script("GET k")]
        rounds.append(
            [(wire, f"{random.choice(starts)}; {random.choice(bodies)}") for wire in wires]
        )
        rounds.append([(wire, "EXEC") for wire in wires])

    compare(gateway, rounds)


def test_writes_of_which_some_are_refused(gateway, seed):
    random = Random(seed)
    wires = [gateway.connect(database) for database in range(8)]
    gateway.answer(lambda r: is_write(r) and "huge" in repr(r), refusal("over_quota", "no"))

    def call(wire):
        command = expand(random, "RPUSH k " + "a|b|c|" * 3 + "huge")
        return wire, random.choice([command, as_script(command)])

    compare(gateway, [list(map(call, wires)) for _ in range(8)])


@pytest.mark.parametrize("family", FAMILIES, ids=["strings", "lists", "hashes", "scores"])
def test_scripts_whose_writes_to_one_key_are_combined(gateway, seed, family):
    random = Random(seed)

    def pipeline():
        templates = random.choices([*family * 4, "COPY k other REPLACE", "RENAME other k"], k=8)
        return "; ".join(as_script(expand(random, template)) for template in templates)

    compare(gateway, [[(gateway.wire, pipeline())] for _ in range(10)])


def test_consumers_with_different_streams_groups_and_options(gateway, seed, monkeypatch):
    """The IDs in the replies show in which order the deliveries took place."""
    random = Random(seed)
    wires = [gateway.connect(0, random.choice([2, 3])) for _ in range(20)]
    groups = ["s g", "s h", "t g"]
    setup = [f"XADD {key} {number} {key} v" for key in "st" for number in range(100, 170)]
    setup += [f"XGROUP CREATE {group} 0" for group in groups]
    first_polls = [
        f"XREADGROUP GROUP {group[2]} a COUNT 9 STREAMS {group[0]} >" for group in groups
    ]
    state = "; ".join(f"XPENDING {group}; XINFO GROUPS {group[0]}" for group in groups)

    def call(number):
        key, group = random.choice(groups).split()
        delivery = f"XREADGROUP GROUP {group} a|b|c COUNT 1|2 NOACK| STREAMS {key} >"
        acknowledgement = f"XACK {key} {group} 5| {100 + number} 6|"
        return wires[number], expand(random, acknowledgement if number < 6 else delivery)

    def outcome(execute, calls):
        run(gateway.wire, "; ".join(["FLUSHALL", *setup]))
        gateway.one_by_one([(gateway.wire, poll) for poll in first_polls])
        return dict(zip(calls, execute(calls), strict=True)), run(gateway.wire, state)

    for reply_bytes in (10_000, 10_000, 1):
        monkeypatch.setattr(deliveries, "_SHARED_BYTES_MAX", reply_bytes)
        calls = list(map(call, random.sample(range(len(wires)), len(wires))))
        replies, stored = outcome(gateway.together, calls)
        ids = {call: re.findall(rb"\d+-0", reply) for call, [reply] in replies.items()}
        assert (replies, stored) == outcome(gateway.one_by_one, sorted(calls, key=ids.get))


WORK = ["LPOP queue", "ZPOPMIN due", "ZREM due job", "XACK stream g 1"]


@pytest.mark.parametrize("form", [str, as_script], ids=["commands", "scripts"])
def test_a_producer_does_not_get_the_reserve_of_a_worker(gateway, seed, form):
    """Sharing a commit makes no producer a worker, whether memory is full by then or later."""
    random = Random(seed)
    full = refusal("over_quota", "no", has_job_reserve=True)
    for work in random.sample(WORK, len(WORK)):
        gateway.reset()
        worker, other, *producers = (gateway.connect(JOBS) for _ in range(5))
        run(worker, "RPUSH queue a b c; LPOP queue; ZADD due 1 job 2 next; XADD stream 1 f v")
        run(worker, "XGROUP CREATE stream g 0; XREADGROUP GROUP g c STREAMS stream >")
        pushes = [(wire, form(f"RPUSH {n} job")) for n, wire in enumerate(producers)]
        gateway.together([*pushes[:2], *random.sample([pushes[2], (other, form(work))], 2)])

        gateway.answer(lambda r: is_write(r) and r.get("job_write") != "worker", full)
        caches = [(gateway.connect(database), form("INCR n")) for database in (0, 1)]
        for others in (pushes, caches):
            calls = random.sample([*others, (worker, form("RPUSH results 1"))], len(others) + 1)
            for (wire, _), [reply] in zip(calls, gateway.together(calls), strict=True):
                assert reply.startswith(b":" if wire is worker else b"-OOM"), work


@pytest.mark.parametrize("form", [str, as_script], ids=["commands", "scripts"])
def test_a_job_waits_through_an_outage_although_other_clients_leave(gateway, seed, form):
    random = Random(seed)
    staying, leaving, cache = gateway.connect(JOBS), gateway.connect(JOBS), gateway.connect(0)
    calls = [(wire, form(f"INCR {n}")) for n, wire in enumerate([staying, leaving, cache])]
    gateway.together(calls)
    random.shuffle(calls)

    gateway.delay(is_write)
    gateway.send_together(calls)
    gateway.await_delayed()
    leaving.close()
    gateway.pass_deadlines()
    gateway.recover()

    assert staying.read() == b":2\r\n"
