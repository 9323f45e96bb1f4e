"""Set algebra on collections with many pages, with concurrent writers, and at its limits."""

from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from raftcache.store.collections.actions import ELEMENTS_MAX
from tests.support.redis_cluster import operations_in
from tests.support.redis_gateway import intercept_requests
from tests.support.waiting import BOUND_S

pytestmark = pytest.mark.slow

NAMES = [b"%06d" % number for number in range(2 * ELEMENTS_MAX + 7)]
SETS = {"all": NAMES, "thirds": NAMES[::3], "sparse": [*NAMES[::70], b"x"], "few": NAMES[::9000]}


@pytest.fixture
def r(gateway, wire):
    with redis.Redis("127.0.0.1", gateway.redis_port, socket_timeout=BOUND_S) as client:
        yield client


def fill(client):
    for name, members in SETS.items():
        client.sadd(name, *members)


def test_large_sets_get_the_replies_of_redis(r, real_redis):
    def replies(client):
        fill(client)
        client.zadd("scored", {name: int(name) % 97 / 4 for name in NAMES[::5]})
        return [
            client.sinter("all", "thirds", "sparse"),
            client.sdiff("all", "sparse", "thirds"),
            client.sdiff("sparse", "all"),
            [client.sinter("few", "thirds"), client.sdiff("few", "sparse")],
            [client.sintercard(2, ["all", "thirds"], limit) for limit in (0, 128, 129, 10**6)],
            client.sunionstore("all", "all", "sparse"),
            client.smembers("all"),
            client.zinter({"scored": 2, "thirds": 3}, withscores=True),
            client.zunionstore("bands", ["scored", "thirds"]),
            client.zrange("bands", 0, -1, withscores=True),
            client.zunionstore("result", ["scored", "sparse"], "MIN"),
            client.zrangestore(
                "result", "result", 20, 1, byscore=True, desc=True, offset=9, num=999
            ),
            client.zrange("result", 0, -1, withscores=True),
        ]

    with redis.Redis("127.0.0.1", real_redis, socket_timeout=BOUND_S) as real:
        real.flushall()

        assert replies(r) == replies(real)


@pytest.mark.parametrize(
    "command", ["SINTER all few", "SDIFF few all", "ZINTERCARD 2 all all LIMIT 5"]
)
def test_only_the_pages_that_matter_are_read(r, monkeypatch, command):
    fill(r)
    page_counts = []

    async def count_pages(request):
        reply = await request.send()
        for result in reply.get("results", [reply]):
            trees = result.get("trees") or ()
            page_counts.extend(sum(data is not None for *_, data in tree) for tree in trees)
        return reply

    intercept_requests(monkeypatch, count_pages)
    r.execute_command(*command.split())

    assert 0 < sum(page_counts) < 30  # The data has more than 300 pages.


@pytest.mark.parametrize("command", ["SINTER", "SDIFF", "SUNION", "ZINTER 2", "SINTERCARD 2"])
def test_each_small_set_needs_one_request_for_its_inner_pages(r, monkeypatch, command):
    r.sadd("a", *NAMES[:2_000])
    r.sadd("b", *NAMES[1_000:3_000])
    keys = []

    async def record_keys(request):
        reads = operations_in({"op": request.op, **request.fields})
        keys.extend(read["key"] for read in reads if "mod_rev" in read)
        return await request.send()

    intercept_requests(monkeypatch, record_keys)
    r.execute_command(*command.split(), "a", "b")

    assert keys == [b"redis/0/a", b"redis/0/b"]


def test_a_union_never_sees_a_member_between_two_sets(r):
    members = NAMES[:500]
    r.sadd("left", *members)

    def move_all():
        return sum(r.smove("left", "right", member) for member in members[::5])

    with ThreadPoolExecutor(1) as pool:
        moved = pool.submit(move_all)
        sizes = {r.sunionstore("both", "left", "right")}
        while not moved.done():
            sizes |= {len(r.sunion("left", "right")), r.sunionstore("both", "right", "left")}

    assert (sizes, moved.result()) == ({500}, 100)


def test_a_result_that_exceeds_a_request_is_stored(r):
    for number in range(5):
        r.sadd("large", bytes([number]) * 1_000_000)
    r.set("result", "before")

    assert r.sunionstore("result", "large") == 5
    assert r.smembers("result") == r.smembers("large")
