"""Invalid arguments and undecodable values raise clear errors and affect no other call."""

import asyncio
import copy
import math
from typing import Any

import pytest

from raftcache.client import (
    AsyncClient,
    Client,
    Codec,
    Compare,
    Fence,
    Get,
    IndefiniteError,
    KeyFileError,
    NoLocalCluster,
    OutcomeUnknown,
    Set,
    Undecodable,
    local_endpoints,
)
from tests.support.memory_node import serving

_NOWHERE = "tcp://127.0.0.1:1"


@pytest.fixture
def variant():
    return "plain"


@pytest.mark.parametrize(
    ("call", "words"),
    [
        (lambda c: c.get(5), "expected bytes or str, not int"),
        (lambda c: c.set("k", None), "not NoneType: .* create the client with a codec"),
        (lambda c: c.set("k", "v", ttl="3"), "ttl is '3': it must be a number of seconds"),
        (lambda c: c.set("k", "v", ttl=math.inf), "ttl is inf s: it must be at most"),
        (lambda c: c.set("k", "v", ttl=math.nan), "ttl is nan s"),
        (lambda c: c.set("k", "v", ttl=0), "at least a millisecond"),
        (lambda c: c.set("k", "v", if_mod_rev=1 << 80), "if_mod_rev is .* 64-bit integer"),
        (lambda c: c.set("k", "v", fence="lock"), "fence is 'lock': it must be a Fence"),
        (lambda c: c.incr("k", 1.5), "by is 1.5: it must be an integer"),
        (lambda c: c.incr("k", 1 << 63), "by is .* 64-bit integer"),
        (lambda c: c.incr("k", fence=Fence(b"l", 1 << 80)), "create_rev is .* 64-bit integer"),
        (lambda c: c.batch(["x"]), "'x' is not an operation: use Get, Set"),
        (lambda c: c.batch(Get("x")), "list of operations, not Get"),
        (lambda c: c.batch(None), "list of operations, not None"),
        (lambda c: c.txn(then=["x"]), "'x' is not an operation"),
        (lambda c: c.txn(["x"]), "must be Compare objects, not 'x'"),
        (lambda c: c.txn(Compare("k", "exists", "=", to=True)), "expected a list of conditions"),
        (lambda c: c.get("k", timeout="3"), "timeout is '3': it must be a number of seconds"),
    ],
)
def test_invalid_call_arguments_raise_before_anything_is_sent(client, call, words, store):
    with pytest.raises((TypeError, ValueError), match=words):
        call(client)
    assert store.requests == []


@pytest.mark.parametrize(
    ("make", "words"),
    [
        (lambda make: make(None), "endpoints is None: expected a str"),
        (lambda make: make([7401]), "expected a str such as .*, or a list"),
        (lambda make: make(b"tcp://a:1"), "expected a str such as .*, or a list"),
        (lambda make: make(_NOWHERE, timeout=None), "timeout is None"),
        (lambda make: make(_NOWHERE, session_ttl="1"), "session_ttl is '1'"),
    ],
)
@pytest.mark.parametrize("client", [Client, AsyncClient])
def test_invalid_client_options_raise(make, words, client):
    with pytest.raises((TypeError, ValueError), match=words):
        make(client)


def test_invalid_call_does_not_fail_others_in_its_batch(store):
    async def main(endpoint: str) -> list[Any]:
        async with AsyncClient([endpoint]) as client:
            return list(
                await asyncio.gather(
                    client.incr("a"),
                    client.incr("b", 1 << 70),
                    client.set("c", "v", if_mod_rev=object()),
                    client.incr("a"),
                    return_exceptions=True,
                )
            )

    with serving(store) as nodes:
        first, *wrong, last = asyncio.run(main(nodes[0].endpoint))

    assert (first, last) == (1, 2)
    assert [type(one) for one in wrong] == [ValueError, TypeError]


def test_buffers_are_bytes_too(client, store):
    client.set(bytearray(b"k"), memoryview(b"v"))
    assert store.values == {b"k": b"v"}


def test_a_batch_takes_any_iterable(client):
    assert client.batch(Set(key, "v") for key in "ab") == [1, 2]
    assert client.batch(iter(())) == []


def test_codec_that_returns_no_bytes_raises_type_error():
    with (
        Client(_NOWHERE, codec=Codec(str, bytes.decode)) as client,
        pytest.raises(TypeError, match="encode returned str: it must return bytes"),
    ):
        client.set("k", "v")


def test_an_endpoint_is_a_host_and_a_port():
    with Client("localhost:7401, tcp://localhost:7401,tcp://127.0.0.1:7402") as client:
        assert "localhost:7401, tcp://127.0.0.1:7402" in repr(client)
    with pytest.raises(ValueError, match="write it with host and port"):
        Client("localhost")


def test_empty_endpoint_list_is_quoted_in_the_error(monkeypatch):
    monkeypatch.setenv("RAFTCACHE_ENDPOINTS", " , ")
    with pytest.raises(NoLocalCluster, match="RAFTCACHE_ENDPOINTS is ' , ', which names no node"):
        local_endpoints()


def test_a_key_file_that_is_missing_is_refused_at_once(tmp_path):
    with pytest.raises(KeyFileError, match=r"raftcache credentials create"):
        Client("tcp://127.0.0.1:1", key=tmp_path / "client-web.json")


def test_key_argument_overrides_the_environment_variable(monkeypatch):
    monkeypatch.setenv("RAFTCACHE_KEY", "missing.json")

    with pytest.raises(KeyFileError, match=r"missing\.json does not exist"):
        Client("tcp://127.0.0.1:1")
    Client("tcp://127.0.0.1:1", key="").close()


# Values that the codec can't read


def write_invalid_json(store):
    for key, value in ((b"a", b"1"), (b"b", b"{"), (b"c", b"3")):
        store.set(key, value)


def test_decode_error_names_the_key(connect, kind, store):
    client = connect(codec="json")
    write_invalid_json(store)
    for call in (client.get, client.get_record):
        with pytest.raises(Undecodable, match=r"value of b'b' is b'\{', which this") as caught:
            call("b")
        again = copy.copy(caught.value)  # as when it is pickled
        for error in (caught.value, again):
            assert (error.key, error.stored, str(error)) == (b"b", b"{", str(caught.value))
    with pytest.raises(Undecodable, match="the value of b'b' is"):
        client.range("")


def test_undecodable_value_does_not_affect_other_outcomes(connect, kind, store):
    client = connect(codec="json")
    write_invalid_json(store)
    read, revision = client.batch([Get("b"), Set("d", 4)])

    assert isinstance(read, Undecodable)
    assert revision == 4


def test_transaction_with_an_undecodable_read_reports_that_it_was_applied(connect, store):
    answer = [
        {"found": True, "value": b"{", "mod_rev": 2, "create_rev": 2, "key_version": 1},
        {"mod_rev": 4},
    ]
    store.refuse = lambda request: (
        {"succeeded": True, "results": answer[: len(request["then"])]}
        if request["op"] == "txn"
        else None
    )
    client = connect(codec="json")
    with pytest.raises(Undecodable):
        client.txn(then=[Get("b")])
    with pytest.raises(OutcomeUnknown, match="took effect, but the value of b'b' is") as caught:
        client.txn(then=[Get("b"), Set("d", 4)])

    assert isinstance(caught.value, IndefiniteError)
    assert caught.value.applied == "yes"
