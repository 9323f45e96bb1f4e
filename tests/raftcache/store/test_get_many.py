"""``get_many`` returns what ``get`` would, and groups can compare the size of a key."""

import msgspec
import pytest

from raftcache.limits import BATCH_OPS_MAX, KEY_BYTES_MAX
from raftcache.protocol.requests import decode_request
from raftcache.store.model.commands import version_of

from .elements import LIMITS, Store, push

MIB = 1024 * 1024


@pytest.fixture
def store():
    filled = Store()
    filled(op="set", key=b"small", value=b"1")
    filled(op="set", key=b"empty", value=b"")
    filled(op="set", key=b"timed", value=b"22", ttl_ms=60_000)
    filled(op="set", key=b"large", value=bytes(MIB))
    filled(push(b"list", b"element"))
    return filled


def read_and_observe(store, request):
    """Return the reply, the hits and misses that it has added, and the keys reported as read."""
    stats = store.machine.stats
    stats.hits = stats.misses = 0
    reported = []
    stats.on_read = lambda key, _record: reported.append(key)
    return store(request), (stats.hits, stats.misses, reported)


@pytest.mark.parametrize("reports_all_reads", [False, True])
@pytest.mark.parametrize(
    "keys",
    [
        [b"small", b"missing", b"empty", b"small"],
        [b"timed", b"small"],
        [b"small", b"list", b"timed", b"missing"],
        [*[b"large"] * 7, b"missing", b"small"],
    ],
)
def test_get_many_equals_a_batch_of_gets(store, keys, reports_all_reads):
    store.machine.stats.reports_all_reads = reports_all_reads
    gets = [{"op": "get", "key": key} for key in keys]
    batch, expected = read_and_observe(store, {"op": "batch", "ops": gets})

    many, observed = read_and_observe(store, {"op": "get_many", "keys": keys})

    results = batch["results"]
    assert many["strings"] == [result.get("value") for result in results]
    failed = [{"position": n, **result} for n, result in enumerate(results) if not result["ok"]]
    assert (many["errors"], observed) == (failed, expected)


@pytest.mark.parametrize(
    ("keys", "error"),
    [
        ([], None),
        (["text"], None),
        ([bytes(KEY_BYTES_MAX)] * BATCH_OPS_MAX, None),
        ([b"a"] * (BATCH_OPS_MAX + 1), "too_large"),
        ([bytes(KEY_BYTES_MAX + 1)], "too_large"),
        ([b""], "bad_request"),
        ([1], "bad_request"),
        (b"a", "bad_request"),
    ],
)
def test_its_limits(store, keys, error):
    assert store(op="get_many", keys=keys).get("error") == error


def size_is(key, size):
    compare = [{"key": key, "field": "size", "cmp": "=", "to": size}]
    return {"op": "group", "compare": compare, "do": [{"op": "delete", "key": b"other"}]}


@pytest.mark.parametrize("key", [b"missing", b"empty", b"timed", b"large", b"list"])
def test_a_group_compares_the_size_that_stat_reports(store, key):
    size = store(op="stat", key=key)["size"] or 0

    assert store(size_is(key, size))["succeeded"]
    assert not store(size_is(key, size + 1))["succeeded"]


def test_earlier_releases_never_get_a_condition_on_the_size(store):
    group = size_is(b"a", 1)

    assert version_of(decode_request(msgspec.msgpack.encode(group), LIMITS).command) == 7
    assert store(op="txn", compare=group["compare"], then=group["do"])["error"] == "bad_request"
