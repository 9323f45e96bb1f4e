"""Calls that share a batch or a watch of a client, also behind the HTTP gateway."""

import asyncio
from contextlib import ExitStack
from random import Random

import pytest

from raftcache.client import Client
from raftcache.client.connections.blocking import write_queue
from raftcache.client.near import reads
from raftcache.client.near.memory import Memory
from raftcache.client.requests.response_times import RoundTrip
from raftcache.client.requests.steps import run_steps
from raftcache.errors import RequestError
from tests.raftcache.client.scripted import ask
from tests.raftcache.gateway.tokens import TOKENS, write_tokens
from tests.support.effort import scaled
from tests.support.fake_node import refusal
from tests.support.gateway import Running
from tests.support.lost_requests import LossyNode
from tests.support.memory_store import MemoryStore
from tests.support.waiting import BOUND_S

pytestmark = pytest.mark.parametrize("seed", range(scaled(3)))

REFUSED = "refused"
"""A request with this value is refused as a whole."""


def compare(run):
    """Call ``run`` with and without merging, and compare its results and the stored keys."""
    outcomes, counts = [], []
    for merges in (True, False):
        with LossyNode() as node:
            node.store.refuse = lambda request: (
                refusal("over_quota", "no") if REFUSED in repr(request) else None
            )
            outcomes.append((run(node, merges), node.contents()))
            counts.append(max(len(request.get("ops", ())) for request in node.requests))
    assert outcomes[0] == outcomes[1]
    assert counts[0] > counts[1], "no calls were merged"


def random_value(random):
    return random.choice(["1", "2", "text"] * 3 + [REFUSED])


def random_call(random, client, *, writes):
    view, key = random.choice([client, client.namespace("shop/")]), random.choice("ab")
    timeout = random.choice([BOUND_S, 2 * BOUND_S])
    if not writes:
        return random.choice([view.get, view.exists])(key, timeout=timeout)
    if random.random() < 0.4:
        return random.choice([view.incr, view.delete])(key, timeout=timeout)
    options = random.choice([{}, {"ttl": 999}, {"keep_ttl": True}, {"if_mod_rev": 0}])
    return view.set(key, random_value(random), timeout=timeout, **options)


async def outcome_of(call):
    try:
        return await call
    except RequestError as error:
        return type(error), error.applied


@pytest.mark.parametrize("exactly_once", [True, False])
def test_concurrent_calls_of_the_asyncio_client(seed, exactly_once):
    def run(node, merges):
        async def main(client):
            random, outcomes = Random(seed), []
            await client.delete("connected")
            for writes in [True, False] * 4:
                # The first call of a quiet client is sent alone, and later calls may overtake it.
                calls = [client.delete("first")]
                calls += [outcome_of(random_call(random, client, writes=writes)) for _ in range(9)]
                outcomes += await asyncio.gather(*calls) if merges else [await c for c in calls]
            return outcomes

        return ask(node, what=main, coalesce=merges, exactly_once=exactly_once)

    compare(run)


def test_queued_writes_of_the_blocking_client(seed, monkeypatch):
    for name in ("COLLECT_MS", "SEND_MS"):
        monkeypatch.setattr(write_queue, name, BOUND_S * 1_000)

    def run(node, merges):
        random = Random(seed)
        with Client(node.endpoint, timeout=BOUND_S) as client:
            for _ in range(40):
                view = random.choice([client, client.namespace("shop/")])
                key, ttl = random.choice("abcdefgh"), random.choice([None, 999])
                view.set(key, random_value(random), ttl=ttl, wait=False)
                if not merges:
                    client.flush()
            client.flush()

    compare(run)


def test_near_caches_with_different_prefixes_and_positions(seed, monkeypatch):
    monkeypatch.setattr(reads, "FUNCTION_WATCHES_MAX", 1)
    random, store = Random(seed), MemoryStore()
    prefixes = [b"cached/f/", b"cached/f/", b"cached/g/", b"other/"]
    keys = {
        Memory(prefix, 999, 99_999, 99_999): [prefix + b"a", prefix + b"b"] for prefix in prefixes
    }

    def run(steps):
        run_steps(steps, lambda step: store.ask(step.spec.op, **step.spec.fields))

    hits = 0
    for number in range(60):
        for own in random.choices(list(keys.values()), k=2):
            store.set(random.choice(own), b"%d" % number)
        memories = random.sample(list(keys), random.randint(1, 4))
        wanted = {memory: random.sample(keys[memory], random.randint(0, 2)) for memory in memories}

        run(reads.read_all(wanted, BOUND_S, RoundTrip(), for_caller=True))
        for group in reads.groups(memories):
            run(reads.poll(group, BOUND_S))

        for memory in memories:
            for key in keys[memory]:
                if entry := memory.look_up(key, lambda: None):
                    assert entry.value == store.values.get(key)
                    hits += 1
    assert hits > 100


def random_http_request(random, key):
    method, route, body = random.choice(
        [
            ("GET", f"key/{key}", None),
            ("DELETE", f"key/{key}", None),
            ("POST", f"incr/{key}", b""),
            ("PUT", f"key/{key}", random_value(random).encode()),
            ("PUT", f"key/{key}?ttl=999", random_value(random).encode()),
        ]
    )
    headers = random.choice([{}, {}, {"If_None_Match": "*"}, {"If_Match": "*"}])
    token = random.choice(list(TOKENS.values()))
    return method, f"/api/v1/{route}", body, headers | {"Authorization": f"Bearer {token}"}


@pytest.mark.slow
def test_http_requests_with_different_roles_and_conditions(seed, tmp_path):
    write_tokens(tmp_path, TOKENS)

    async def send(requests):
        for wire, (method, target, body, headers) in requests:
            wire.send(wire.head(method, target, body, **headers) + (body or b""))

    def run(node, merges):
        random, answers = Random(seed), []
        settings = {"tokens_file": str(tmp_path / "tokens"), "timeout_ms": 60_000}
        with Running([node.endpoint], **settings) as gateway, ExitStack() as stack:
            for _ in range(6):
                wires = [stack.enter_context(gateway.connect()) for _ in range(12)]
                requests = [(wire, random_http_request(random, n)) for n, wire in enumerate(wires)]
                for part in [requests] if merges else [[request] for request in requests]:
                    gateway.run(send(part))
                    answers += [(request[0], wire.read()) for wire, request in part]
        # Other bodies have revisions, which depend on the order of the connections.
        return [(answer.status, method == "GET" and answer.body) for method, answer in answers]

    compare(run)
