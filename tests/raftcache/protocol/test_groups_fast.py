"""The fast path for decoding groups produces the same request as the general path."""

from itertools import product
from math import nan

import msgspec
import pytest

from raftcache.limits import (
    GROUP_DEPTH_MAX,
    GROUP_OPS_MAX,
    INT64_MAX,
    INT64_MIN,
    KEY_BYTES_MAX,
    TTL_MS_MAX,
)
from raftcache.operations import HELD_PREFIX
from raftcache.protocol import operations
from raftcache.protocol.fast_groups import plain_condition, plain_operation
from raftcache.protocol.refusals import Refused
from raftcache.protocol.requests import decode_request
from raftcache.protocol.schema import NESTED_WIRES
from raftcache.settings import Limits
from raftcache.store.collections import actions as a

LIMITS = Limits(value_bytes=30_000)
LONGEST = bytes(LIMITS.value_bytes)
GET = {"op": "get", "key": b"k"}
CONDITION = {"key": b"k", "field": "mod_rev", "cmp": "=", "to": 1}
PLAIN = [
    GET,
    {"op": "stat", "key": b"k"},
    {"op": "delete", "key": b"k"},
    {"op": "incr", "key": b"k"},
    {"op": "set", "key": b"k", "value": b"v"},
    {"op": "set_deadline", "key": b"k", "ttl_ms": 5},
    {"op": "collection", "key": b"k", "type": "list", "action": a.Pop()},
    {"op": "collection_read", "key": b"k", "type": "list", "action": a.Count()},
    {"op": "group", "compare": [CONDITION], "do": [GET]},
]
VALUES = [
    *(None, True, False, 1.0, "1", [], {}),
    *(INT64_MIN, -1, 0, 1, TTL_MS_MAX, TTL_MS_MAX + 1, INT64_MAX, INT64_MAX + 1),
    *(b"", HELD_PREFIX, bytes(KEY_BYTES_MAX), bytes(KEY_BYTES_MAX + 1), LONGEST, LONGEST + b"x"),
]
ACTIONS = [
    *(a.Push([b""] * count) for count in (0, a.ELEMENTS_MAX, a.ELEMENTS_MAX + 1)),
    *(a.LookUp([b""] * count) for count in (0, a.ELEMENTS_MAX, a.ELEMENTS_MAX + 1)),
    *(a.Put([b"m"], values) for values in ([], [b"v"], ["text"], [LONGEST], [LONGEST + b"x"])),
    *(a.PutScores([b"m"], scores) for scores in ([], [1], [-0.0], [nan])),
    *(a.Slice(selection) for selection in (a.Ranks(), a.Members(), a.Scores(0, nan))),
    a.AddEntry(b"v", 1, trim=a.RemoveRange(a.Scores(0, 1))),
    a.Increment(LONGEST + b"x", 1),
    a.Pop(-1),
    [99],
]


def decoded(frame, is_repetition):
    """Return the details of the refusal, or the ``repr`` of the decoded request.

    In a comparison of ``repr`` strings, True differs from 1 and NaN equals NaN.
    """
    try:
        request = decode_request(frame, LIMITS, is_repetition)
    except Refused as refused:
        return refused.code, refused.message, refused.in_operation
    return repr(request)


def assert_same_as_general(*ops, **fields):
    frame = msgspec.msgpack.encode({"op": "group", "do": ops, "session": 7, "seq": 1, **fields})
    for is_repetition in (None, operations.any_write):
        fast = decoded(frame, is_repetition)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(operations, "plain_operation", lambda _raw, _value_bytes: None)
            patch.setattr(operations, "plain_condition", lambda _raw: None)
            assert fast == decoded(frame, is_repetition)


def test_common_operations_and_conditions_use_the_fast_path():
    assert all(plain_operation(msgspec.msgpack.encode(op), LIMITS.value_bytes) for op in PLAIN)
    assert plain_condition(msgspec.msgpack.encode(CONDITION))


@pytest.mark.slow
@pytest.mark.parametrize("op", PLAIN, ids=lambda op: op["op"])
def test_each_field_may_be_missing_or_have_any_value(op):
    for name in ("op", "unknown", *NESTED_WIRES[op["op"]].__struct_fields__):
        without = {field: value for field, value in op.items() if field != name}
        assert_same_as_general(without, *({**op, name: value} for value in VALUES))


@pytest.mark.parametrize("op", ["collection", "collection_read"])
def test_actions_have_the_same_checks(op):
    for kind, action in product([None, *a.COLLECTION_TYPES], ACTIONS):
        assert_same_as_general({"op": op, "key": b"k", "type": kind, "action": action})


def test_conditions_have_the_same_checks():
    fields = ["exists", "mod_rev", "create_rev", "key_version", "deadline_ms", "mark"]
    for field, sign, to in product([*fields, "size", "value", "count"], ["=", "!=", "<"], VALUES):
        assert_same_as_general(compare=[{"key": b"k", "field": field, "cmp": sign, "to": to}])
    for name, value in product([*CONDITION, "end", "max_create_rev"], VALUES):
        assert_same_as_general(compare=[{**CONDITION, name: value}])


@pytest.mark.parametrize("excess", [0, 1])
def test_nested_groups_have_the_same_limits(excess):
    deepest = GET
    for _ in range(GROUP_DEPTH_MAX - 1 + excess):
        deepest = {"op": "group", "do": [deepest]}
    longest = {"op": "group", "compare": [CONDITION], "do": [GET] * (GROUP_OPS_MAX - 1 + excess)}

    assert_same_as_general(deepest)
    assert_same_as_general(longest)
