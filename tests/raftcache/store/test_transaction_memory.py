"""Transactions and snapshots count the pages that they keep, and snapshots store each page once."""

import tracemalloc
from random import Random

import pytest

from orchestrator.verification.simulation.invariants.model_transactions import check_pre_images
from raftcache.store.apply import transaction_commit
from raftcache.store.collections import actions as a
from raftcache.store.collections import pages, tree
from raftcache.store.collections.values import pages_of
from raftcache.store.model.commands import COMMAND_VERSION, EvictByPolicy, Flush, RaiseVersion
from raftcache.store.state import open_transactions
from tests.support.effort import scaled

from .elements import Store, add_scores, pop, push, read, write
from .snapshots import at, restored, slices_of

KEY, OTHER, ELSEWHERE = b"redis/0/key", b"redis/0/other", b"redis/1/key"
READER, WRITER = 1, 9
COUNT = 120


def step(name, number, **fields):
    return {"op": "redis_transaction", "step": name, "transaction": number, **fields}


def begin(number):
    return step("begin", number, databases=[0, 1][: 1 + (number == WRITER)], read_only=number < 9)


def copy(key, target, *, move=False):
    return {"op": "copy", "key": key, "target": target, "move": move, "replace": True}


def delete(key):
    return {"op": "delete", "key": key}


def item(number, size=500):
    return b"%0*d" % (size, number)


def add(kind, key, numbers, size=500):
    members = [item(number, size) for number in numbers]
    if kind == "stream":
        return [write(key, kind, a.AddEntry(member, 5)) for member in members]
    if kind == "zset":
        return [add_scores(key, dict(zip(members, numbers, strict=True)))]
    if kind == "list":
        return [push(key, *members)]
    return [write(key, kind, a.Put(members, members if kind == "hash" else []))]


def rewrite(kind, key, number, size=500):
    """Return writes that replace one element by an equal element."""
    if kind == "list":
        return [write(key, kind, a.Replace(number, item(number, size)))]
    removal = a.RemoveRange(a.Ranks(0, 0)) if kind == "stream" else a.Remove([item(number, size)])
    return [write(key, kind, removal), *add(kind, key, [number], size)]


CHANGES = {
    "deleted": lambda _: [delete(KEY)],
    "flushed": lambda _: [{"op": "delete_range", "prefix": b"redis/0/"}],
    "overwritten": lambda _: [{"op": "set", "key": KEY, "value": b"1"}],
    "recreated": lambda kind: [delete(KEY), *add(kind, KEY, range(COUNT))],
    "renamed over": lambda kind: [*add(kind, OTHER, range(COUNT)), copy(OTHER, KEY, move=True)],
    "copied over": lambda kind: [*add(kind, OTHER, [1]), copy(OTHER, KEY)],
    "trimmed": lambda kind: [write(KEY, kind, a.RemoveRange(a.Ranks(1)))],
    "rewritten": lambda kind: [op for n in range(COUNT) for op in rewrite(kind, KEY, n)],
}


def in_large_transaction(ops):
    chunks = [step("execute", WRITER, do=ops[n : n + 100]) for n in range(0, len(ops), 100)]
    return [begin(WRITER), *chunks, step("commit", WRITER)]


WAYS = {
    "one by one": lambda ops: ops,
    "group": lambda ops: [{"op": "group", "do": ops}],
    "nested group": lambda ops: [{"op": "group", "do": [{"op": "group", "do": ops}]}],
    "large transaction": in_large_transaction,
}


def apply(store, requests):
    for request in requests:
        reply = store(request)
        assert all(each["ok"] for each in (reply, *reply.get("results", ()))), reply
    return store


def counted_bytes(store):
    return store.machine.keyspace.transactions[READER].pre_image_bytes


def freed_by_abort(store):
    """Return the memory that Python frees when the reader ends."""
    before = tracemalloc.get_traced_memory()[0]
    del store.machine.keyspace.transactions[READER]
    return before - tracemalloc.get_traced_memory()[0]


@pytest.fixture
def _traced():
    tracemalloc.start()
    yield
    tracemalloc.stop()


@pytest.mark.slow
@pytest.mark.usefixtures("_traced")
@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("kind", a.COLLECTION_TYPES)
def test_reader_counts_the_memory_that_it_keeps(kind, change, way):
    store = apply(Store(), [*add(kind, KEY, range(COUNT)), begin(READER)])
    apply(store, WAYS[way](CHANGES[change](kind)))

    counted = counted_bytes(store)

    assert 0.85 * counted < freed_by_abort(store) < 1.05 * counted


@pytest.mark.slow
@pytest.mark.usefixtures("_traced")
@pytest.mark.parametrize("way", ["one by one", "large transaction"])
@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("kind", ["list", "zset"])
def test_snapshot_counts_the_memory_that_it_keeps(kind, change, way):
    store = apply(Store(), add(kind, KEY, range(COUNT)))
    scan = store.machine.begin_snapshot().records
    for request in [*add(kind, KEY, [COUNT]), *WAYS[way](CHANGES[change](kind))]:
        apply(store, [request])
        counted = scan.pre_image_bytes

    before = tracemalloc.get_traced_memory()[0]
    scan.end()

    assert 0.85 * counted < before - tracemalloc.get_traced_memory()[0] < 1.05 * counted


@pytest.mark.parametrize("kind", a.COLLECTION_TYPES)
def test_snapshot_counts_a_page_once_however_often_it_is_rewritten(kind):
    store = apply(Store(), add(kind, KEY, range(COUNT)))
    scan = store.machine.begin_snapshot().records

    for number in range(COUNT, COUNT + 40):
        apply(store, add(kind, KEY, [number]))
        assert 0 < scan.pre_image_bytes < 4 * pages.PAGE_BYTES_MAX

    scan.take(2**20, 0)
    assert scan.pre_image_bytes == 0


def test_snapshot_counts_a_large_string_only_when_it_is_replaced():
    store = apply(Store(), [{"op": "set", "key": KEY, "value": bytes(100_000)}])
    scan = store.machine.begin_snapshot().records

    apply(store, [{"op": "expire", "key": KEY, "ttl_ms": 1_000}])
    assert scan.pre_image_bytes < 1_000
    apply(store, [delete(KEY)])
    assert scan.pre_image_bytes > 100_000


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("kind", a.COLLECTION_TYPES)
def test_small_change_counts_only_the_pages_that_it_replaces(kind, way):
    store = apply(Store(), [*add(kind, KEY, range(COUNT)), begin(READER)])
    expire = {"op": "expire", "key": KEY, "ttl_ms": 1_000}

    apply(store, WAYS[way]([*rewrite(kind, KEY, 7), expire]))

    assert counted_bytes(store) < store.machine.size_of(KEY) / 4


def test_readers_are_aborted_until_the_rest_is_within_the_limit(monkeypatch):
    store = apply(Store(), [*add("list", KEY, range(COUNT)), *map(begin, range(1, 9))])
    monkeypatch.setattr(open_transactions, "PRE_IMAGE_BYTES_MAX", 2.5 * store.machine.size_of(KEY))

    apply(store, CHANGES["trimmed"]("list"))

    assert len(store.machine.keyspace.transactions) == 2


@pytest.mark.parametrize(
    "staged",
    [copy(KEY, OTHER, move=True), push(KEY, b"x"), {"op": "expire", "key": KEY, "ttl_ms": 9}],
)
def test_evicted_collection_counts_while_a_staged_record_keeps_it(staged):
    store = apply(Store(), add("list", KEY, range(COUNT)))
    size = len(store.machine.find(KEY).value)
    apply(store, [begin(WRITER), step("execute", WRITER, do=[staged])])

    at(store.machine, store.now_ms, EvictByPolicy(KEY, False))

    assert store.machine.keyspace.transactions[WRITER].pre_image_bytes == size


@pytest.mark.parametrize("is_upgraded", [False, True])
def test_transaction_of_version_8_keeps_its_rules(is_upgraded):
    store = apply(Store(version=8), [*add("list", KEY, range(COUNT)), begin(READER)])
    apply(store, [begin(WRITER), step("execute", WRITER, do=add("list", OTHER, range(COUNT)))])
    if is_upgraded:
        at(store.machine, store.now_ms, RaiseVersion(COMMAND_VERSION))
    store = Store(restored(slices_of(store.machine)))
    before = store.machine.data_bytes

    apply(store, [step("execute", WRITER, do=CHANGES["trimmed"]("list"))])
    assert store.machine.data_bytes > before + COUNT * 500
    apply(store, [begin(2), step("commit", WRITER)])

    assert counted_bytes(store) < 1_000
    check_pre_images(store.machine, 2)


def random_writes(random):
    kind = random.choice(a.COLLECTION_TYPES[:2] * 3 + a.COLLECTION_TYPES)
    key, other = (b"redis/%d/%s" % (random.random() < 0.2, kind.encode()) for _ in range(2))
    first = random.randrange(30)
    ranks = a.Ranks(first, first + random.choice([0, 3, 40]))
    edits = [
        add(kind, key, range(first, first + random.choice([1, 30])), 40),
        add(kind, key, [0] * 12, 40) if kind == "list" else [],
        rewrite(kind, key, first, 40),
        [write(key, kind, a.RemoveRange(ranks))],
        [write(key, kind, a.Trim(a.Ranks(2, -3)))],
        [write(key, kind, a.PopRandom(first, 3))],
        [write(key, kind, a.Insert(item(first, 40), b"new"))],
        [write(key, kind, a.RemoveEqual(item(first, 40)))],
        [pop(key, 5, last=first < 15)],
        [pop(key, 2, target=other)],
        [{"op": "expire", "key": key, "ttl_ms": 500}],
    ]
    replacements = [
        [copy(key, other + b"2", move=first < 10)],
        [copy(other + b"2", key, move=first < 10)],
        [delete(key)],
        [{"op": "set", "key": key, "value": b"1"}, copy(other + b"2", key)],
    ]
    return random.choice(edits[:1] * 3 + edits * 2 + replacements)


def random_requests(random):
    """Yield writes, and the steps of transactions. The store refuses many of them."""
    for _ in range(120):
        ops = [op for _ in range(random.choice([1, 1, 4])) for op in random_writes(random)]
        yield from WAYS[random.choice(list(WAYS))](ops) if ops else ()
        if random.random() < 0.2:
            reader = random.randint(1, 3)
            yield from (step("abort", reader), begin(reader))


def accounts(store):
    return {
        number: (each.pre_image_bytes, each.element_growth, each.replaced_bytes)
        for number, each in store.machine.keyspace.transactions.items()
    }


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(scaled(8)))
def test_replicas_count_alike_and_no_less_than_they_keep(seed, monkeypatch):
    """One replica restarts from snapshots, which changes its branches and its shared pages."""
    monkeypatch.setattr(pages, "PAGE_ITEMS_MAX", 4)
    monkeypatch.setattr(tree, "CHILDREN_MAX", 3)
    monkeypatch.setattr(open_transactions, "PRE_IMAGE_BYTES_MAX", 100_000)
    monkeypatch.setattr(transaction_commit, "HISTORY_CHANGES_MAX", seed % 2 * 100)
    random = Random(seed)
    running, restarting = Store(), Store()

    for request in random_requests(random):
        for store in (running, restarting):
            store.now_ms += 5
        assert running(request) == restarting(request)
        if random.random() < 0.1:
            slices = slices_of(restarting.machine, size := random.choice([256, 65_536]))
            assert slices == slices_of(running.machine, size)
            restarting.machine = restored(slices)

        assert accounts(running) == accounts(restarting)
        assert running.machine.data_bytes == restarting.machine.data_bytes
        for store in (running, restarting):
            for number in store.machine.keyspace.transactions:
                check_pre_images(store.machine, number)


def test_requeued_elements_count_the_page_that_they_replace():
    store = apply(Store(), add("list", KEY, range(COUNT)))
    session = store.open_session()
    store(pop(KEY, hold=b"redis/held/1"), session=session, seq=1)
    store(begin(READER))

    store(op="session_close", session=session)

    assert 3_000 < counted_bytes(store) < 5_000


def test_flush_counts_the_collections_that_it_removes():
    store = apply(Store(), [*add("list", KEY, range(COUNT)), begin(READER)])
    at(store.machine, store.now_ms, Flush(KEY, OTHER, "nothing"))
    assert counted_bytes(store) > COUNT * 500


def distinct_page_bytes(keyspace):
    records = list(map(keyspace.get, (KEY, OTHER, ELSEWHERE)))
    for transaction in keyspace.transactions.values():
        records += [*transaction.staged.values(), *transaction.pre_images.values()]
    trees = [each for record in filter(None, records) for each in pages_of(record.value)]
    return sum({id(page): page.size for each in trees for page in each}.values())


@pytest.mark.parametrize("slice_bytes", [4_096, 2**21], ids=["page slices", "inline pages"])
@pytest.mark.parametrize("target", [OTHER, ELSEWHERE], ids=["renamed", "moved"])
@pytest.mark.parametrize("how", ["staged", "staged copy", "committed", "deleted"])
@pytest.mark.parametrize("kind", a.COLLECTION_TYPES)
def test_renamed_collection_is_stored_and_loaded_once(kind, how, target, slice_bytes):
    store = apply(Store(), add(kind, KEY, range(COUNT)))
    store(op="compact")
    alone, size = sum(map(len, slices_of(store.machine, slice_bytes))), store.machine.size_of(KEY)
    ops = [copy(KEY, target, move=how != "staged copy"), *add(kind, target, [COUNT])]
    if how.startswith("staged"):
        apply(store, [begin(WRITER), step("execute", WRITER, do=ops)])
    else:
        apply(store, [begin(READER), begin(2), *ops, *[delete(target)] * (how == "deleted")])

    slices = slices_of(store.machine, slice_bytes)
    loaded = Store(restored(slices))

    assert sum(map(len, slices)) < 1.3 * alone
    assert distinct_page_bytes(loaded.machine.keyspace) < 1.2 * size
    for number in store.machine.keyspace.transactions:
        reads = step("execute", number, do=[read(KEY), read(target)])
        assert loaded(reads) == store(reads)


def test_loaded_pre_image_shares_the_pages_of_its_own_key_rather_than_those_of_a_copy():
    writes = [copy(KEY, ELSEWHERE), begin(READER), push(KEY, b"x")]
    store = apply(Store(), [*add("list", KEY, range(COUNT)), *writes])

    check_pre_images(restored(slices_of(store.machine)), READER)
