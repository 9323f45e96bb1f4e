"""Requests through decoding, the store and encoding, in JSON and MessagePack."""

import itertools
from typing import Any

import msgspec
import pytest

from raftcache.operations import ADMIN_OPS
from raftcache.protocol.refusals import Refused
from raftcache.protocol.replies import (
    ReplyHeader,
    encode_error,
    encode_refused,
    encode_reply,
    hash_fields,
    ping_fields,
)
from raftcache.protocol.requests import decode_request, request_frame, split_envelope
from raftcache.settings import Limits
from raftcache.status import Leader
from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import (
    COMMAND_VERSION,
    Get,
    RaiseVersion,
    Range,
    encode_commands,
)

HEADER = ReplyHeader("n1", 3, Leader("n2", "tcp://127.0.0.1:7402"), 7)
COMMON = {
    "node": "n1",
    "term": 3,
    "leader": {"id": "n2", "client": "tcp://127.0.0.1:7402"},
    "store_rev": 7,
}


class Server:
    """A state machine behind the protocol layer, without Raft and sockets."""

    def __init__(self, encoding: str) -> None:
        self.codec: Any = msgspec.json if encoding == "json" else msgspec.msgpack
        self.machine = StateMachine()

    def __call__(self, **fields: Any) -> Any:
        frames = [b"routing id", b"", self.codec.encode(fields)]
        return self.codec.decode(self.answer(frames)[-1])

    def answer(self, frames: list[bytes]) -> list[bytes]:
        envelope, body = split_envelope(frames)
        try:
            request = decode_request(request_frame(envelope, body), Limits())
        except Refused as refused:
            return [*envelope, encode_refused(refused, HEADER)]
        if request.command is not None:
            data = encode_commands([request.command], 0)
            [result] = self.machine.apply(self.machine.last_applied + 1, data)
        else:
            assert request.query is not None
            result = self.machine.read(request.query)
        return [*envelope, encode_reply(request, HEADER, result)]


@pytest.fixture(params=["json", "msgpack"])
def server(request: pytest.FixtureRequest) -> Server:
    return Server(request.param)


@pytest.fixture
def text(server: Server) -> Any:
    """Return a text as it appears in replies: MessagePack has bytes."""
    return (lambda value: value) if server.codec is msgspec.json else str.encode


def test_get_returns_the_value_that_was_set(server: Server, text: Any) -> None:
    assert server(op="set", id=1, key="a", value="x") == {
        "ok": True,
        "id": 1,
        **COMMON,
        "mod_rev": 1,
        "created": True,
    }
    assert server(op="get", id="two", key="a") == {
        "ok": True,
        "id": "two",
        **COMMON,
        "found": True,
        "value": text("x"),
        "mod_rev": 1,
        "create_rev": 1,
        "key_version": 1,
        "ttl_ms": None,
        "session": None,
    }


def test_a_missing_key_is_not_found_and_no_error(server: Server) -> None:
    reply = server(op="get", key="a")

    assert (reply["ok"], reply["found"], reply["value"]) == (True, False, None)
    assert (reply["mod_rev"], reply["create_rev"], reply["key_version"]) == (0, 0, 0)


def test_get_reports_the_ttl_until_it_is_removed(server: Server) -> None:
    server(op="set", key="a", value="1", ttl_ms=5_000)
    assert server(op="get", key="a")["ttl_ms"] == 5_000
    assert server(op="expire", id=3, key="a", ttl_ms=9_000) == {
        "ok": True,
        "id": 3,
        **COMMON,
        "found": True,
    }
    assert server(op="get", key="a")["ttl_ms"] == 9_000
    assert server(op="incr", key="a", ttl_ms=1)["value"] == 2
    assert server(op="get", key="a")["ttl_ms"] == 9_000
    assert server(op="expire", key="a", ttl_ms=None)["found"] is True
    assert server(op="get", key="a")["ttl_ms"] is None
    assert server(op="expire", key="missing", ttl_ms=1)["found"] is False
    server(op="incr", key="n", ttl_ms=700)
    assert server(op="get", key="n")["ttl_ms"] == 700


def test_a_time_to_live_in_a_batch(server: Server) -> None:
    ops = [
        {"op": "set", "key": "a", "value": "1", "ttl_ms": 0},
        {"op": "set", "key": "a", "value": "1", "ttl_ms": 10},
        {"op": "expire", "key": "a", "ttl_ms": 20},
        {"op": "get", "key": "a"},
    ]
    results = server(op="batch", ops=ops)["results"]

    assert [result["ok"] for result in results] == [False, True, True, True]
    assert results[3]["ttl_ms"] == 20


def test_prev_is_there_only_when_asked_for(server: Server, text: Any) -> None:
    server(op="set", key="a", value="x")

    assert "prev" not in server(op="set", key="a", value="y")
    assert server(op="set", key="a", value="z", prev=True)["prev"] == text("y")
    assert server(op="set", key="b", value="", prev=True)["prev"] is None
    assert server(op="delete", key="b", prev=True)["prev"] == text("")
    assert server(op="delete", key="b", prev=True) == {
        "ok": True,
        "id": None,
        **COMMON,
        "deleted": 0,
        "prev": None,
    }


def test_conflict_returns_the_current_value_and_revision(server: Server, text: Any) -> None:
    server(op="set", key="a", value="x")

    reply = server(op="set", id=2, key="a", value="y", if_mod_rev=0)

    assert reply == {
        "ok": False,
        "id": 2,
        **COMMON,
        "error": "conflict",
        "message": reply["message"],
        "applied": "no",
        "mod_rev": 1,
        "value": text("x"),
    }


def test_a_conflict_on_a_missing_key_says_that_it_is_missing(server: Server) -> None:
    reply = server(op="delete", key="a", if_value="x")

    assert (reply["error"], reply["mod_rev"], reply["value"]) == ("conflict", 0, None)


def test_incr_answers_with_a_number(server: Server, text: Any) -> None:
    assert server(op="incr", key="n")["value"] == 1
    assert server(op="incr", key="n", by=-5)["value"] == -4
    assert server(op="get", key="n")["value"] == text("-4")


def test_a_range_has_items_in_order(server: Server, text: Any) -> None:
    for key in ("b", "a", "c"):
        server(op="set", key=key, value=key * 2)

    reply = server(op="range", start="a", end="c")

    assert reply == {
        "ok": True,
        "id": None,
        **COMMON,
        "items": [
            {
                "key": text("a"),
                "value": text("aa"),
                "mod_rev": 2,
                "create_rev": 2,
                "key_version": 1,
            },
            {
                "key": text("b"),
                "value": text("bb"),
                "mod_rev": 1,
                "create_rev": 1,
                "key_version": 1,
            },
        ],
        "count": 2,
        "more": False,
        "at_rev": 3,
    }
    assert "value" not in server(op="range", prefix="a", keys_only=True)["items"][0]
    assert server(op="range", prefix="", count_only=True)["count"] == 3


@pytest.mark.parametrize("span", [{"prefix": "k"}, {"start": "k", "end": "k5"}, {"prefix": ""}])
def test_reverse_pages_at_one_revision_are_the_range_backwards(server: Server, span: Any) -> None:
    for key in ("a", "k", "k1", "k2", "k3", "k4", "k5", "l"):
        server(op="set", key=key, value="old")
    forward = server(op="range", **span)
    page = server(op="range", **span, reverse=True, limit=2)
    server(op="delete", key="k1")
    server(op="delete", key="k3")
    server(op="set", key="k2", value="new")
    server(op="set", key="k11", value="new")

    items = page["items"]
    while page["more"]:
        position = {"after": items[-1]["key"], "at_rev": page["at_rev"]}
        page = server(op="range", **span, reverse=True, limit=3, **position)
        items += page["items"]

    assert items == forward["items"][::-1]


def test_reverse_is_refused_in_batches_and_transactions(server: Server) -> None:
    backwards = {"op": "range", "prefix": "", "reverse": True}
    [refused, written] = server(op="batch", ops=[backwards, {"op": "incr", "key": "a"}])["results"]

    assert (refused["error"], written["ok"]) == ("unsupported", True)
    assert server(op="txn", then=[backwards])["error"] == "unsupported"


@pytest.mark.parametrize("limit", [1, 2, 7, 29, 30, 31])
@pytest.mark.parametrize("text", ["1", "k2", "absent"])
def test_a_filtered_page_is_the_plain_page_without_other_keys(
    server: Server, limit: int, text: str
) -> None:
    for number in range(0, 60, 2):
        revision = server(op="set", key=f"k{number:02}", value="")["store_rev"]
    for number in range(0, 60, 3):
        server(op="set", key=f"k{number:02}", value="new")
        server(op="delete", key=f"k{number + 1:02}")

    for moment, start in itertools.product(({}, {"at_rev": revision}), ("", "k10", "k57")):
        request = {"op": "range", "start": start, "end": "l", "keys_only": True, "limit": limit}
        plain = server(**request, **moment)
        last = plain["items"][-1:] if plain["more"] else []
        expected = [item for item in plain["items"] if item in last or text in str(item["key"])]
        filtered = server(**request, **moment, containing=text)
        assert (filtered["items"], filtered["more"]) == (expected, plain["more"])


def test_a_filter_is_refused_where_it_would_be_ignored(server: Server) -> None:
    request = {"op": "range", "prefix": "", "keys_only": True, "containing": "a"}

    for fields in ({"keys_only": False}, {"reverse": True}, {"count_only": True}):
        assert server(**request | fields)["error"] == "bad_request"
    assert server(op="batch", ops=[request])["results"][0]["error"] == "unsupported"
    assert server(op="txn", then=[request])["error"] == "unsupported"


def test_ranges_have_lifetimes_unless_they_pass_through_the_log(server: Server) -> None:
    server.machine.apply(1, encode_commands([RaiseVersion(COMMAND_VERSION)], 0))
    session = server(op="session_open", ttl_ms=9_000)["session"]
    server(op="set", key="a", value="", ttl_ms=5_000)
    server(op="set", key="b", value="", bind=True, session=session, seq=1)
    server(op="set", key="c", value="")
    everything = {"op": "range", "prefix": ""}

    items = server(**everything)["items"]
    logged = server(op="batch", ops=[everything, {"op": "delete", "key": "d"}])["results"][0]

    lifetimes = [(item.get("ttl_ms"), item.get("session")) for item in items]
    assert lifetimes == [(5_000, None), (None, session), (None, None)]
    assert [item.keys() for item in logged["items"]] == [items[2].keys()] * 3


def test_pages_at_one_revision_omit_later_writes(server: Server, text: Any) -> None:
    for key in ("a", "b", "c"):
        server(op="set", key=key, value="old")
    first = server(op="range", prefix="", limit=1)
    server(op="delete", key="b")
    server(op="set", key="bb", value="new")
    server(op="set", key="c", value="new")

    rest = server(op="range", prefix="", after="a", at_rev=first["at_rev"])

    assert first["more"] is True
    assert [(item["key"], item["value"]) for item in rest["items"]] == [
        (text("b"), text("old")),
        (text("c"), text("old")),
    ]


def test_an_ill_formed_operation_of_a_batch_fails_alone(server: Server, text: Any) -> None:
    reply = server(
        op="batch",
        ops=[
            {"op": "set", "key": "a", "value": "1"},
            {"op": "set", "key": "a"},
            {"op": "incr", "key": "a"},
            {"op": "get", "key": "a", "id": 4},
            {"op": "get", "key": "a", "ttl": 4},
            {"op": "watch", "key": "a"},
            {"op": "ping"},
            7,
            {"op": "set", "key": "", "value": "1"},
            {"op": "get", "key": "a"},
        ],
    )

    assert [result.get("error") for result in reply["results"]] == [
        None,
        "bad_request",
        None,
        "unsupported",
        "unsupported",
        "bad_request",
        "bad_request",
        "bad_request",
        "bad_request",
        None,
    ]
    assert all(result["applied"] == "no" for result in reply["results"] if not result["ok"])
    assert reply["results"][-1]["value"] == text("2")


def test_the_nodes_own_operations_are_plain_fields(server: Server) -> None:
    request = decode_request(server.codec.encode({"op": "ping", "id": 9}), Limits())

    reply = server.codec.decode(encode_reply(request, HEADER, ping_fields("1.0", "demo")))

    assert (request.op, request.command, request.query) == ("ping", None, None)
    assert reply == {
        "ok": True,
        "id": 9,
        **COMMON,
        "protocol": [1, 1],
        "build": "1.0",
        "cluster": "demo",
    }


def test_hash_takes_an_index_and_answers_hexadecimal_digits(server: Server) -> None:
    request = decode_request(server.codec.encode({"op": "hash", "at": 5}), Limits())

    reply = server.codec.decode(encode_reply(request, HEADER, hash_fields(255, 5)))

    assert request.arguments == {"at": 5}
    assert (reply["digest"], reply["at"]) == ("00000000000000ff", 5)


def test_administration_is_decoded_and_marked(server: Server) -> None:
    fields = {"op": "leader_transfer", "to": "n2", "id": 1}

    request = decode_request(server.codec.encode(fields), Limits())

    assert request.op in ADMIN_OPS
    assert (request.command, request.query, request.arguments) == (None, None, {"to": "n2"})


def test_an_error_carries_its_extras(server: Server) -> None:
    request = decode_request(server.codec.encode({"op": "get", "key": "a", "id": 3}), Limits())

    frame = encode_error(request, HEADER, "overloaded", "busy", "no", retry_after_ms=50)

    assert server.codec.decode(frame) == {
        "ok": False,
        "id": 3,
        **COMMON,
        "error": "overloaded",
        "message": "busy",
        "applied": "no",
        "retry_after_ms": 50,
    }


def test_local_read_reports_its_age(server: Server) -> None:
    request = decode_request(
        server.codec.encode({"op": "get", "key": "a", "read": "local"}), Limits()
    )
    assert request.local
    assert request.query is not None

    result = server.machine.read(request.query)
    reply = server.codec.decode(encode_reply(request, HEADER, result, age_ms=12))

    assert (reply["found"], reply["age_ms"]) == (False, 12)


@pytest.mark.parametrize(
    ("fields", "mutation"),
    [
        ({"op": "set", "key": "k", "value": "v"}, True),
        ({"op": "delete", "key": "k"}, True),
        ({"op": "incr", "key": "k"}, True),
        ({"op": "get", "key": "k"}, False),
        ({"op": "range", "prefix": ""}, False),
        ({"op": "batch", "ops": [{"op": "get", "key": "k"}]}, False),
        ({"op": "batch", "ops": [{"op": "get", "key": "k"}, {"op": "incr", "key": "k"}]}, True),
        ({"op": "batch", "ops": [{"op": "set", "key": ""}]}, False),
        ({"op": "batch", "ops": []}, False),
    ],
)
def test_mutations_decode_as_commands_and_reads_as_queries(
    server: Server, fields: dict[str, Any], *, mutation: bool
) -> None:
    request = decode_request(server.codec.encode(fields), Limits())

    assert (request.command is not None, request.query is not None) == (mutation, not mutation)
    assert request.is_mutation is mutation


def test_the_common_fields_arrive(server: Server) -> None:
    common = {"timeout_ms": 70, "read": "local", "forward": False, "b64": True, "v": 1}

    request = decode_request(server.codec.encode({"op": "get", "key": "k", **common}), Limits())
    plain = decode_request(server.codec.encode({"op": "get", "key": "k"}), Limits())

    assert (request.timeout_ms, request.local) == (70, True)
    assert (request.forward, request.b64) == (False, True)
    assert (plain.timeout_ms, plain.local, plain.forward, plain.b64) == (5000, False, True, False)


@pytest.mark.parametrize(
    ("text", "prefix_end"),
    [(b"a", b"b"), (b"", None), (b"\xff\xff", None), (b"a\xff\xff", b"b"), (b"a\x00", b"a\x01")],
)
def test_a_prefix_ends_before_the_next_key_that_does_not_begin_with_it(
    text: bytes, prefix_end: bytes | None
) -> None:
    request = decode_request(msgspec.msgpack.encode({"op": "range", "prefix": text}), Limits())

    assert request.query == Range(text, prefix_end, 1000)


def test_a_text_and_its_bytes_are_the_same_key() -> None:
    asked = [{"op": "get", "key": key, "id": 1} for key in ("ä", "ä".encode())]

    queries = [decode_request(msgspec.msgpack.encode(fields), Limits()).query for fields in asked]

    assert queries == [Get("ä".encode())] * 2
