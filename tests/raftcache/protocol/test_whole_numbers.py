"""Every integer of a request may arrive as an exact float, and then means the same."""

import json
import math
import struct

import msgspec
import pytest
from msgspec import Raw, inspect

from raftcache.limits import SESSION_NUMBER_MAX
from raftcache.protocol.fault_rules import FaultRule
from raftcache.protocol.refusals import Refused
from raftcache.protocol.requests import decode_request
from raftcache.protocol.schema import OPERATION_WIRES, REQUEST_WIRES
from raftcache.protocol.whole_numbers import decode_with_floats, request_with_integers
from raftcache.settings import Limits
from raftcache.storage.restore import BASE_REVISION_MAX
from raftcache.store.collections.actions import ReadAction, WriteAction
from raftcache.store.model.commands import RejectedOperation
from tests.support.memory_store import MemoryStore
from tests.support.protocol_page import examples

ENCODINGS = pytest.mark.parametrize(
    "codec", [msgspec.json, msgspec.msgpack], ids=["json", "msgpack"]
)
FENCE = {"key": "lock", "create_rev": BASE_REVISION_MAX}
NUMBERED = {"session": SESSION_NUMBER_MAX, "seq": 2**40, "ack": 2**40 - 1}
SET = {"op": "set", "key": b"k", "value": b"v", "ttl_ms": 90 * 86_400_000}
COMPARE = [
    {"key": b"k", "field": "mod_rev", "cmp": "<", "to": 2**50},
    {"key": b"a", "end": b"b", "field": "count", "cmp": "=", "to": 2, "max_create_rev": 2**50},
]
POP = {"op": "collection", "key": b"k", "type": "list", "action": [17, 2]}
REQUESTS = [
    SET | NUMBERED,
    SET | {"fence": FENCE, "v": 1, "if_mod_rev": 0},
    {"op": "get", "key": b"k", "timeout_ms": 1_000},
    {"op": "batch", "ops": [SET | {"seq": 7}, SET | {"seq": 8}], "session": 2**40, "ack": 6},
    {"op": "batch", "ops": [SET | {"fence": FENCE}, {"op": "incr", "key": b"n", "by": -5}, POP]},
    {"op": "txn", "compare": COMPARE[:1], "then": [SET], "else": [SET], "fence": FENCE, **NUMBERED},
    {"op": "group", "compare": COMPARE, "do": [POP, {"op": "group", "do": [SET]}], **NUMBERED},
    {"op": "redis_transaction", "step": "execute", "transaction": 2**40, "do": [SET, POP]},
    {"op": "fault_set", "rules": [{"peer": "n2", "direction": "in", "bandwidth": 2**33}]},
    *(example.request for example in examples()),
]


def with_floats(value):
    """Return a request as a language without integers sends it. Its ``id`` is only repeated."""
    if isinstance(value, dict):
        return {name: it if name == "id" else with_floats(it) for name, it in value.items()}
    if isinstance(value, list):
        return list(map(with_floats, value))
    return float(value) if type(value) is int and abs(value) < 2**53 else value


def decoded(codec, request):
    """Return the result of decoding as text, in which 1 and 1.0 differ."""
    frame = request if isinstance(request, bytes) else codec.encode(request)
    try:
        return repr(decode_request(frame, Limits()))
    except Refused as refused:
        return refused.message


def sample(kind, choice):
    """Return a value of a type with all its fields. ``choice`` selects the variant of unions."""
    match kind:
        case inspect.IntType():
            return max(1, kind.ge or 1)
        case inspect.BytesType():
            return b"x" * (kind.min_length or 1)
        case inspect.LiteralType(values=[value, *_]):
            return value
        case inspect.UnionType(types=types):
            return sample(types[choice % len(types)], choice)
        case inspect.ListType(item_type=item) | inspect.VarTupleType(item_type=item):
            return [sample(item, choice)]
        case inspect.TupleType(item_types=items):
            return [sample(item, choice) for item in items]
        case inspect.StructType():
            fields = {field.encode_name: sample(field.type, choice) for field in kind.fields}
            tagged = ({} if kind.tag is None else {kind.tag_field: kind.tag}) | fields
            return list(tagged.values()) if kind.array_like else tagged
    others = {inspect.BoolType: True, inspect.FloatType: 0.5}
    return None if isinstance(kind, inspect.NoneType) else others.get(type(kind), "x")


@ENCODINGS
@pytest.mark.parametrize("op", REQUEST_WIRES)
def test_every_integer_field_of_every_request_takes_a_float(op, codec):
    kind = REQUEST_WIRES[op][Raw, Raw]
    for choice in range(2):
        request = sample(inspect.type_info(kind), choice)
        frame = codec.encode(with_floats(request))

        replaced = request_with_integers(frame, REQUEST_WIRES, json=codec is msgspec.json)

        assert codec.decode(replaced, type=kind) == codec.decode(codec.encode(request), type=kind)
        assert decoded(codec, frame) == decoded(codec, request)
        if op in OPERATION_WIRES:
            for name in ("v", "id", "timeout_ms", "read", "forward", "b64"):
                del request[name]
            batch = {"op": "batch", "ops": [request]}
            assert decoded(codec, with_floats(batch)) == decoded(codec, batch)


@ENCODINGS
@pytest.mark.parametrize("kind", [ReadAction, WriteAction, list[FaultRule]], ids=["r", "w", "rule"])
def test_every_integer_of_every_action_and_rule_takes_a_float(kind, codec):
    info = inspect.type_info(kind)
    for variant in getattr(info, "types", [info]):
        for choice in range(4):
            value = sample(variant, choice)
            data = codec.encode(with_floats(value))

            found = decode_with_floats(data, kind, json=codec is msgspec.json)

            assert repr(found) == repr(codec.decode(codec.encode(value), type=kind))


@ENCODINGS
@pytest.mark.parametrize("request_", REQUESTS, ids=lambda request: request["op"])
def test_a_request_has_the_same_command_and_digest_with_floats(request_, codec):
    assert decoded(codec, with_floats(request_)) == decoded(codec, request_)


@ENCODINGS
def test_the_nested_examples_are_valid(codec):
    for request in REQUESTS[:9]:
        found = decoded(codec, request)
        assert found.startswith("Request(")
        assert RejectedOperation.__name__ not in found


def test_a_write_that_is_repeated_with_floats_is_applied_once():
    store = MemoryStore()
    session = store.ask("session_open", ttl_ms=30_000.0)["session"]
    write = {"key": b"n", "by": 2, "session": session, "seq": 1, "ack": 0}

    sums = [store.ask("incr", **it)["value"] for it in (with_floats(write), write) * 2]

    assert sums == [2] * 4


@ENCODINGS
@pytest.mark.parametrize("number", [2**53 - 1, 1 - 2**53, 0, -0.0])
def test_the_largest_exact_floats_are_accepted(number, codec):
    request = {"op": "incr", "key": "n"}
    assert f"by={int(number)})" in decoded(codec, request | {"by": float(number)})


@ENCODINGS
@pytest.mark.parametrize(
    ("value", "arrived"),
    [
        (1.5, "the float `1.5`"),
        (2.0**53, "which may have been rounded: send an integer"),
        (-1e300, "which may have been rounded: send an integer"),
        (-1.0, "the number `-1`"),
        (True, "not true"),
        (None, "not null"),
        ("x", "the string `x`"),
        ([1], "an array"),
        ({}, "a map"),
    ],
)
def test_a_refusal_says_what_has_arrived(value, arrived, codec):
    write = SET | {"seq": 1.0, "session": 7.0, "ttl_ms": value}
    for request in (write, {"op": "batch", "ops": [write]}, {"op": "txn", "then": [write]}):
        found = decoded(codec, request)
        assert "`ttl_ms` must be a whole number" in found
        assert arrived in found


@ENCODINGS
@pytest.mark.parametrize(
    "request_",
    [
        SET | {"v": 1.5},
        SET | {"fence": FENCE | {"create_rev": 1.5}},
        POP | {"action": [17, 1.5]},
        {"op": "txn", "compare": [COMPARE[0] | {"to": 1.5}]},
        {"op": "group", "compare": [COMPARE[1] | {"max_create_rev": 1.5}], "do": []},
        {"op": "redis_hold", "hold": 1, "hold_ms": 1, "databases": [1.5]},
        {"op": "fault_set", "rules": [{"peer": "n2", "direction": "in", "bandwidth": 1.5}]},
    ],
)
def test_a_refusal_of_a_nested_fraction_names_the_float(request_, codec):
    assert "float" in decoded(codec, request_)


@pytest.mark.parametrize(
    ("text", "by"),
    [
        ("1e3", 1_000),
        ("-1.50E+2", -150),
        ("1.0000000000000000001", None),
        ("9007199254740993.0", None),
        ("1e-999999999", None),
        ("1e99999999999999999999", None),
    ],
)
def test_the_text_of_a_json_number_decides(text, by):
    found = decoded(json, b'{"op": "incr", "key": "n", "by": %s }' % text.encode())
    assert ("the float" if by is None else f"by={by})") in found


@pytest.mark.parametrize(
    ("form", "number", "is_accepted"),
    [
        (b"\xca", 2**24 - 1, True),
        (b"\xca", 2**24, False),
        (b"\xcb", math.nan, False),
        (b"\xcb", math.inf, False),
    ],
)
def test_a_float_of_messagepack_must_be_exact_in_its_size(form, number, is_accepted):
    by = Raw(form + struct.pack(">f" if form == b"\xca" else ">d", number))
    found = decoded(msgspec.msgpack, {"op": "incr", "key": b"n", "by": by})
    assert (f"by={number})" if is_accepted else "the float") in found


@ENCODINGS
def test_a_float_is_no_other_type_and_stays_a_float_in_the_id(codec):
    assert "`prev` must be true or false" in decoded(codec, SET | {"prev": 1.0})
    assert "id=7.0," in decoded(codec, SET | {"id": 7.0, "timeout_ms": 5.0})
