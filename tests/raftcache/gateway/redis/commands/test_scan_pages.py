"""How many keys or elements one call of a scan returns."""

import pytest
import redis

from raftcache.gateway.redis.chunking import element_reads
from raftcache.gateway.redis.commands.listing import SCAN_PAGE
from raftcache.gateway.redis.limits import KIB, MIB
from raftcache.limits import KEY_BYTES_MAX
from tests.support.lua import needs_lua
from tests.support.waiting import BOUND_S

NAMES = [b"%04d:x" % number for number in range(2 * SCAN_PAGE + 1)]
SCANS = ["scan", "sscan", "hscan", "zscan"]


@pytest.fixture
def r(cluster):
    with redis.Redis("127.0.0.1", cluster.gateway.redis_port, socket_timeout=BOUND_S) as client:
        yield client


def fill(r, scan, names, value=1):
    """Store the names for this command; return the arguments before its cursor."""
    if scan == "scan":
        r.mset(dict.fromkeys(names, value))
        return []
    if scan == "sscan":
        r.sadd("k", *names)
    elif scan == "hscan":
        r.hset("k", mapping=dict.fromkeys(names, value))
    else:
        r.zadd("k", dict.fromkeys(names, value))
    return ["k"]


def pages_of(r, scan, key, **options):
    """Return the pages of a whole scan."""
    pages, cursor = [], None
    while cursor != 0:
        cursor, page = getattr(r, scan)(*key, cursor or 0, **options)
        pages.append(dict(page) if scan in {"hscan", "zscan"} else page)
    return pages


def names_of(pages):
    return [name for page in pages for name in page]


@pytest.mark.parametrize("scan", SCANS)
@pytest.mark.parametrize("match", [None, "*:x"])
@pytest.mark.parametrize(
    ("count", "size"), [(None, SCAN_PAGE), (10, SCAN_PAGE), (SCAN_PAGE + 1, SCAN_PAGE + 1)]
)
def test_a_small_count_is_only_a_hint(r, scan, match, count, size):
    pages = pages_of(r, scan, fill(r, scan, NAMES), match=match, count=count)

    assert names_of(pages) == NAMES
    assert len(pages[0]) == size


@pytest.mark.parametrize("scan", SCANS)
def test_a_count_below_the_default_gives_a_short_page(r, scan):
    assert len(getattr(r, scan)(*fill(r, scan, NAMES), 0, count=9)[1]) == 9


@needs_lua
@pytest.mark.parametrize("scan", SCANS)
def test_transactions_and_scripts_get_no_more_than_they_ask_for(r, scan):
    key = fill(r, scan, NAMES)

    [(_, queued)] = getattr(r.pipeline(), scan)(*key, 0).execute()
    _, called = r.eval("return redis.call(unpack(ARGV))", 0, scan, *key, 0)

    assert len(queued) == 10
    assert len(called) == (20 if scan in {"hscan", "zscan"} else 10)


@pytest.mark.parametrize(("count", "mib_max"), [(None, 1), (10_000, 3)])
@pytest.mark.parametrize(("fields", "size"), [(500, 10 * KIB), (5, MIB)])
def test_large_values_shorten_a_page(r, monkeypatch, count, mib_max, fields, size):
    monkeypatch.setattr(element_reads, "LONG_PAGE_BYTES", 5 * MIB // 2)

    pages = pages_of(r, "hscan", fill(r, "hscan", NAMES[:fields], bytes(size)), count=count)

    assert names_of(pages) == NAMES[:fields]
    assert {value for page in pages for value in page.values()} == {bytes(size)}
    assert (mib_max - 0.5) * MIB < max(map(len, pages)) * size <= mib_max * MIB


@pytest.mark.parametrize("scan", SCANS[1:])
def test_a_large_count_on_a_small_collection_is_an_ordinary_read(cluster, r, scan):
    key = fill(r, scan, NAMES[:3])
    cluster.before(lambda request: "reader" in request, {"op": "delete", "key": b"redis/0/k"})

    assert names_of(pages_of(r, scan, key, count=SCAN_PAGE)) == NAMES[:3]
    assert pages_of(r, scan, key, count=SCAN_PAGE - 1) in ([[]], [{}]), "this one has a reader"


@pytest.mark.parametrize("scan", SCANS)
def test_long_names_shorten_a_page(r, scan):
    size = KEY_BYTES_MAX - 20 if scan == "scan" else 4 * KEY_BYTES_MAX
    names = [name.ljust(size, b"x") for name in NAMES[: 3 * MIB // 2 // size]]

    pages = pages_of(r, scan, fill(r, scan, names))

    assert names_of(pages) == names
    assert MIB // 2 < max(map(len, pages)) * size <= MIB


def test_a_shortened_page_skips_no_field_if_the_hash_changes_meanwhile(cluster, r):
    fill(r, "hscan", NAMES[:30], bytes(100 * KIB))
    deletion = {"op": "delete", "key": b"redis/0/k"}
    cluster.before(lambda request: "mod_rev" in request, deletion, once=True)

    cursor, page = r.hscan("k")

    assert not r.exists("k")
    fill(r, "hscan", NAMES[:30])
    assert [*page, *r.hscan("k", cursor)[1]] == NAMES[:30]
