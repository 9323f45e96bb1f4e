"""A read of several requests shows one revision, whatever is committed between its requests."""

import itertools

import pytest
from msgspec.structs import replace

from raftcache.gateway.redis.chunking.large_transactions import ATTEMPTS_MAX
from raftcache.gateway.redis.commands.effects import SMALL_OPERATIONS
from raftcache.store import machine
from raftcache.store.apply import elements, transaction_commit
from raftcache.store.collections.actions import Put
from tests.support.redis_cluster import run
from tests.support.redis_gateway import command

PREFIX = b"redis/0/"
PAGE_BYTES = 1_000
NAMES = [b"key:%050d" % number for number in range(100)]
MARKERS = b"a-marker", b"z-marker"
FLUSH = {"prefix": PREFIX, "flush": True}


@pytest.fixture(autouse=True)
def small_limits(cluster, monkeypatch):
    """Make replies small, every commit a bulk commit, and every flush a large flush."""
    context = cluster.store.server.store._context
    monkeypatch.setattr(context, "limits", replace(context.limits, page_bytes=PAGE_BYTES))
    monkeypatch.setattr(elements, "BATCH_BYTES_MAX", PAGE_BYTES)
    monkeypatch.setattr(transaction_commit, "HISTORY_CHANGES_MAX", 0)
    monkeypatch.setattr(machine, "DELETED_MAX", 10)


def is_read(request):
    is_step = request["op"] == "redis_transaction"
    return request["step"] == "execute" if is_step else PREFIX.decode() in repr(request)


def before_each_read(cluster, change):
    """Call ``change`` with a new number before each read, and return the list of the numbers."""
    numbers = []

    def interfere(request):
        if is_read(request):
            numbers.append(len(numbers) + 1)
            change(numbers[-1])

    cluster.store.refuse = interfere
    return numbers


def commit(cluster, operations, numbers=itertools.count(1)):  # noqa: B008 - shared by all calls
    """Apply operations as a large transaction of another client."""
    number = next(numbers)
    for fields in (
        {"step": "begin", "databases": [0]},
        {"step": "execute", "do": operations},
        {"step": "commit"},
    ):
        reply = cluster.store.ask("redis_transaction", transaction=number, **fields)
        assert reply["succeeded"], reply
        assert all(result["ok"] for result in reply["results"]), reply["results"][0]


def setting(names, value=b"1"):
    return [{"op": "set", "key": PREFIX + name, "value": value} for name in names]


def move_marker(cluster, number):
    old, new = MARKERS[number % 2], MARKERS[1 - number % 2]
    commit(cluster, [{"op": "delete", "key": PREFIX + old}, *setting([new])])


@pytest.mark.parametrize("first", [0, 1])
@pytest.mark.parametrize("period", [1, 2, 3])
def test_keys_shows_one_revision_and_ends_despite_steady_bulk_commits(cluster, first, period):
    commit(cluster, setting([*NAMES, MARKERS[first]]))
    reads = before_each_read(cluster, lambda number: move_marker(cluster, first + number // period))

    assert cluster.wire.ask("KEYS", "*[-][m]*") in map(command, MARKERS)
    assert len(reads) > 5


@pytest.mark.parametrize("flushes", range(1, ATTEMPTS_MAX + 1))
def test_keys_never_mixes_the_keys_before_and_after_a_flush(cluster, flushes):
    def generation(number):
        return [b"%b:%d" % (name, number) for name in NAMES]

    def replace_all(number):
        if number % 3 == 0 and number <= 3 * flushes:
            cluster.store.ask("delete_range", **FLUSH)
            commit(cluster, setting(generation(number // 3)))

    commit(cluster, setting(generation(0)))
    before_each_read(cluster, replace_all)

    assert cluster.wire.ask("KEYS", "*") == command(*generation(flushes))


def test_keys_ends_even_if_flushes_abort_all_its_transactions(cluster):
    def refill(_number):
        cluster.store.ask("delete_range", **FLUSH)
        commit(cluster, setting(NAMES))

    commit(cluster, setting(NAMES))
    before_each_read(cluster, refill)

    assert cluster.wire.ask("KEYS", "*") == command(*NAMES)


@pytest.mark.parametrize("code", ["forbidden", "no_space"])
def test_keys_ends_if_the_nodes_refuse_transactions(cluster, code):
    commit(cluster, setting(NAMES))
    before_each_read(cluster, lambda _number: commit(cluster, setting(NAMES)))
    interfere = cluster.store.refuse
    cluster.refuse(lambda request: request.get("read_only") or interfere(request), code)

    assert cluster.wire.ask("KEYS", "*") == command(*NAMES)


def test_keys_needs_no_write_while_the_history_has_its_revision(cluster):
    commit(cluster, setting(NAMES))
    before_each_read(cluster, lambda _number: cluster.store.ask("group", do=setting(NAMES[-1:])))

    assert cluster.wire.ask("KEYS", "*") == command(*NAMES)
    assert cluster.writes == []


def test_keys_reads_its_first_page_once(cluster):
    commit(cluster, setting(NAMES))

    assert cluster.wire.ask("KEYS", "*") == command(*NAMES)
    pages = [request for request in cluster.node.requests if request.get("keys_only")]
    assert len({page["id"] for page in pages if "after" not in page}) == 1 < len(pages)


@pytest.mark.parametrize("refusal", [None, "unsupported", "too_large"])
def test_keys_lets_the_leader_filter_if_it_can(cluster, refusal):
    commit(cluster, setting(NAMES))
    if refusal:
        cluster.refuse(lambda request: "containing" in request, refusal)

    assert cluster.wire.ask("KEYS", "key:*0?7") == command(*NAMES[7::10])
    assert cluster.wire.ask("KEYS", "k?y*\\07*") == command(NAMES[7], *NAMES[70:80])
    assert {request.get("containing") for request in cluster.node.requests} >= {b"0", b"07"}


def versions_in(reply):
    return [line for line in reply.split() if line.startswith(b"version-")]


@pytest.mark.parametrize("blocks", [[], ["BLOCK", 1]])
@pytest.mark.parametrize(("streams", "entries"), [(2, 30), (SMALL_OPERATIONS + 1, 1)])
def test_xread_shows_all_streams_at_one_revision(cluster, blocks, streams, entries):
    names = [f"stream-{number}" for number in range(streams)]
    for name in names:
        run(cluster.wire, "; ".join([f"XADD {name} * version-0 {'x' * 50}"] * entries))
    ends = [PREFIX + names[0].encode(), PREFIX + names[-1].encode()]

    def delete_both_ends(number):
        if number == 3:
            commit(cluster, [{"op": "delete", "key": key} for key in ends])

    before_each_read(cluster, delete_both_ends)
    reply = cluster.wire.ask("XREAD", *blocks, "STREAMS", *names, *[0] * streams)

    assert len(versions_in(reply)) in {streams * entries, (streams - 2) * entries}


@pytest.mark.slow
def test_mget_shows_one_revision(cluster):
    commit(cluster, setting(NAMES, b"version-0"))
    reads = before_each_read(
        cluster, lambda number: commit(cluster, setting(NAMES, b"version-%d" % number))
    )

    versions = versions_in(cluster.wire.ask("MGET", *NAMES * 120))

    assert versions == versions[:1] * 12_000
    assert len(reads) > 1


@pytest.mark.parametrize("flushes", [False, True])
@pytest.mark.parametrize("read", [["HGETALL", "a"], ["HVALS", "a"], ["HMGET", "a", *NAMES]])
def test_a_collection_is_read_at_one_revision(cluster, read, flushes):
    def rewrite(number):
        if flushes:
            cluster.store.ask("delete_range", **FLUSH)
        action = Put(NAMES, [b"version-%050d" % number] * len(NAMES))
        write = {"op": "collection", "key": PREFIX + b"a", "type": "hash", "action": action}
        commit(cluster, [write, *setting(NAMES)])

    rewrite(0)
    reads = before_each_read(cluster, rewrite)

    versions = versions_in(cluster.wire.ask(*read))

    assert versions == versions[:1] * len(NAMES) != []
    assert len(reads) > 2
