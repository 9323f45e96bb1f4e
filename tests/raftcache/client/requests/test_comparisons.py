"""Conditions compare decoded values, however another program has encoded them."""

import math

import msgspec
import pytest

from raftcache.client import Codec, Compare, Conflict, Delete, Get, Incr, Set, TooLarge
from raftcache.client.requests.comparisons import ATTEMPTS, is_same
from raftcache.client.requests.value_codecs import JSON, MSGPACK
from tests.support.fake_node import Fields, Request, refusal
from tests.support.memory_store import MemoryStore

SPACED = b'{ "b": [1, 2],  "a": 1.0 }'


@pytest.fixture
def store(variant):
    store = MemoryStore()
    store.prefix = b"" if variant == "plain" else b"shop/"
    write(store, b"k", SPACED)
    return store


def write(store: MemoryStore, key: bytes, value: bytes) -> None:
    """Write as another program does."""
    store.set(store.prefix + key, value)


def rewriting(store: MemoryStore, times: int, *values: bytes) -> None:
    """Write the key as another program, before each of the next ``times`` conditional writes."""
    left = list(range(times))

    def strike(request: Request) -> None:
        if request["op"] in {"set", "txn"} and left:
            write(store, b"k", values[left.pop() % len(values)])

    store.refuse = strike


@pytest.mark.parametrize(
    ("codec", "stored"),
    [
        ("json", SPACED),
        ("json", b"1.50"),
        ("json", b'"\\u00e9"'),
        ("json", b"null"),
        ("json", b"-0.0"),
        ("msgpack", b"\xcd\x00\x01"),
        ("msgpack", b"\xca\x3f\xc0\x00\x00"),
        ("msgpack", b"\xcb\x7f\xf8\x00\x00\x00\x00\x00\x01"),
        ("msgpack", b"\xde\x00\x01\xa1a\xc0"),
        ("str", "é".encode()),
        ("bytes", b"\xff"),
    ],
)
@pytest.mark.parametrize("variant", ["plain"])
def test_a_value_that_was_read_can_be_replaced(connect, store, codec, stored):
    write(store, b"k", stored)
    client = connect(codec=codec)
    seen = client.get("k")

    assert client.cas("k", "new", if_value=seen) == 3
    assert client.cas("k", "newer", if_value=seen) is None
    assert client.get("k") in {"new", b"new"}


def test_none_stands_for_a_key_that_is_not_there(client):
    """So a loop of `get` and `cas` also creates the key."""
    assert client.cas("new", "1", if_value=client.get("new")) == 2
    assert client.cas("new", "2", if_value=None) is None
    assert client.cas("new", "2", if_mod_rev=2, if_value=None) == 3
    with pytest.raises(ValueError, match="cas needs if_mod_rev"):
        client.cas("new", "3")


def test_every_call_with_a_condition_compares_values(connect, store):
    value = {"a": 1.0, "b": [1, 2]}
    client = connect(codec="json")
    write(store, b"l", SPACED)
    write(store, b"m", SPACED)

    assert client.set("k", 1, if_value=value) == 4
    assert client.delete("l", if_value=value) is True
    outcomes = client.batch(
        [Set("m", 2, if_value=value), Set("m", 3, if_value=2), Delete("m", if_value=value)]
    )
    assert outcomes[:2] == [6, 7]
    assert isinstance(outcomes[2], Conflict)
    with pytest.raises(Conflict):
        client.set("k", 1, if_value=value)


def test_both_conditions_must_hold(connect, store):
    client = connect(codec="json")
    seen = client.get("k")
    write(store, b"k", b" " + SPACED)

    assert client.cas("k", 1, if_mod_rev=1, if_value=seen) is None
    assert client.cas("k", 1, if_mod_rev=2, if_value=seen) == 3
    assert client.cas("k", 2, if_mod_rev=3, if_value=seen) is None


def test_a_condition_in_a_batch_is_about_the_operations_before_it(connect):
    client = connect(codec="json")
    seen = client.get("k")
    assert client.batch([Set("k", seen), Set("k", 1, if_value=seen)]) == [2, 3]


@pytest.mark.parametrize(
    ("compare", "holds"),
    [
        (Compare("k", "value", "=", {"a": 1.0, "b": [1, 2]}), True),
        (Compare("k", "value", "!=", {"a": 1.0, "b": [1, 2]}), False),
        (Compare("k", "value", "=", {"a": 1, "b": [1, 2]}), False),
        (Compare("nobody", "value", "!=", 1), False),
        (Compare("k", "value", ">", 0), True),
    ],
)
def test_a_transaction_compares_values(connect, compare, holds):
    client = connect(codec="json")
    more = [Compare("k", "mod_rev", "=", 1), Compare("nobody", "exists", "=", False)]
    result = client.txn([compare, more[0]], [Set("k", 1)], [Incr("no"), Get("k")])
    assert result.succeeded == holds
    assert len(result.results) == (1 if holds else 2)
    assert client.get("no") == (None if holds else 1)
    assert client.txn([compare, Compare("k", "mod_rev", "=", 9)], [Set("k", 1)]).succeeded is False


@pytest.mark.parametrize("times", [1, ATTEMPTS - 2])
@pytest.mark.parametrize("variant", ["plain"])
def test_others_may_write_the_same_value_meanwhile(connect, times, store):
    same = (SPACED, b'{"a":1.0,"b":[1,2]}', b'{"b":[1,2],"a":1.0}')
    client = connect(codec="json")
    seen = client.get("k")
    rewriting(store, times, *same)
    assert client.cas("k", seen, if_value=seen) is not None
    rewriting(store, times, *same)
    assert client.txn([Compare("k", "value", "!=", seen)], [Set("wrong", 1)]).succeeded is False
    assert client.get("wrong") is None


def test_value_comparison_fails_if_another_value_is_written_concurrently(connect, store):
    client = connect(codec="json")
    seen = client.get("k")
    rewriting(store, 1, b" 2")
    assert client.cas("k", 1, if_value=seen) is None
    rewriting(store, 1, b" 3")
    assert not client.txn([Compare("k", "value", "=", 2)], [Set("k", 1)]).succeeded
    assert store.values[store.prefix + b"k"] == b" 3"


@pytest.mark.slow
def test_attempts_are_bounded(connect, store):
    client = connect(codec="json")
    rewriting(store, 10 * ATTEMPTS, b"1", b" 1")
    assert client.cas("k", 2, if_value=1) is None
    with pytest.raises(Conflict, match="nothing was changed"):
        client.txn([Compare("k", "value", "=", 1)], [Set("k", 2)])
    assert store.values[store.prefix + b"k"].strip() == b"1"


def test_value_omitted_from_a_conflict_is_read_separately(connect, node):
    def omit(_request: Request, reply: Fields) -> Fields:
        if reply.get("error") == "conflict":
            del reply["value"]
        return reply

    node.edit = omit
    client = connect(codec="json")
    assert client.cas("k", 2, if_value=client.get("k")) is not None


def test_values_that_python_calls_equal_are_not_the_same():
    for stored, value in (
        (b"1", True),
        (b"true", 1),
        (b"1", 1.0),
        (b"0.0", -0.0),
        (b"[1]", [True]),
        (b'{"a":1}', {"a": True}),
        (b'"1"', 1),
        (b"{", "{"),
    ):
        assert not is_same(JSON, stored, value)
    assert not is_same(MSGPACK, b"\xa1a", b"a")
    assert not is_same(MSGPACK, b"\x81\x01\x02", {True: 2})
    assert is_same(MSGPACK, msgspec.msgpack.encode(math.nan), math.nan)


def test_a_codec_of_objects_that_know_no_equality_is_compared_by_its_bytes():
    class Plain:
        def __init__(self, text: str) -> None:
            self.text = text

    codec = Codec(lambda plain: plain.text.encode(), lambda stored: Plain(stored.decode().strip()))

    assert is_same(codec, b" a ", Plain("a"))
    assert not is_same(codec, b" a ", Plain("b"))


@pytest.mark.parametrize("variant", ["plain"])
def test_a_value_that_is_too_large_to_send_is_compared_by_the_client(client, store):
    store.refuse = lambda request: refusal("too_large") if "if_value" in request else None

    assert client.cas("k", b"wrong", if_value=b"other") is None
    assert client.cas("k", b"new", if_value=SPACED) == 2
    store.refuse = lambda request: refusal("too_large") if request["op"] == "set" else None
    with pytest.raises(TooLarge):
        client.cas("k", b"large", if_value=b"new")
    assert store.values == {b"k": b"new"}
