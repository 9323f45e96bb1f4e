"""The fast path for a single ``set`` or ``get`` gives the same request as the general path."""

import itertools
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftcache.limits import ID_BYTES_MAX, SESSION_NUMBER_MAX, TTL_MS_MAX
from raftcache.protocol import requests
from raftcache.protocol.refusals import Refused
from raftcache.protocol.requests import PLAIN_HEADS, decode_request
from raftcache.settings import Limits

LIMITS = Limits(value_bytes=8, request_bytes=4000)


def decoded(frame: bytes) -> Any:
    """Return the decoded request, or its refusal."""
    try:
        return decode_request(frame, LIMITS)
    except Refused as refused:
        return refused.code, refused.message, refused.id, refused.json, refused.b64


KEYS = st.sampled_from([b"k", "text", b"", b"x" * 2304, b"x" * 2305, 5, None])
IDS: st.SearchStrategy[Any] = st.sampled_from(
    [None, True, 7, -(2**63), 2**64 - 1, 1.5, "id", b"bin", [], "é" * 1024, "é" * 1025]
)
FIELDS: dict[str, Any] = {
    "key": KEYS,
    "value": st.sampled_from([b"v", b"", b"v" * 8, b"v" * 9, "text", 1]),
    "id": IDS,
    "timeout_ms": st.sampled_from([1, 5000, 600_000, 600_001, 0, "soon"]),
    "read": st.sampled_from(["local", "linearizable", "nearby"]),
    "prev": st.just(value=True),
    "seq": st.just(3),
    "session": st.just(7),
    "ack": st.sampled_from([2, 3]),
    "ttl_ms": st.sampled_from([1, 0]),
    "v": st.sampled_from([1, 2]),
    "forward": st.just(value=False),
    "b64": st.just(value=True),
    "what": st.just(1),
}
OPS = st.sampled_from(["set", "get", "incr", "batch", "what", 1])


@given(st.fixed_dictionaries({"op": OPS}, optional=FIELDS), st.randoms(use_true_random=False))
def test_fast_request_decoding_equals_the_general_path(fields: dict[str, Any], random: Any) -> None:
    items = list(fields.items())
    random.shuffle(items)
    frame = msgspec.msgpack.encode(dict(items))
    short = decoded(frame)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(requests, "PLAIN_HEADS", frozenset())
        general = decoded(frame)

    assert short == general


@pytest.mark.slow
def test_sets_with_time_to_live_and_sequence_number_decode_as_on_the_general_path(monkeypatch):
    """Each field is missing, null, at its limits and beyond them."""
    numbers = [..., None, -1, 0, 1, 2, SESSION_NUMBER_MAX, SESSION_NUMBER_MAX + 1]
    times = [..., None, 0, 1, TTL_MS_MAX, TTL_MS_MAX + 1]
    frames = []
    for values in itertools.product(times, numbers, numbers, numbers):
        named = zip(["ttl_ms", "session", "seq", "ack"], values, strict=True)
        fields = {name: value for name, value in named if value is not ...}
        frames.append(msgspec.msgpack.encode({"op": "set", "key": b"k", "value": b"v", **fields}))
    fast = list(map(decoded, frames))

    monkeypatch.setattr(requests, "PLAIN_HEADS", frozenset())

    assert fast == list(map(decoded, frames))


@given(st.binary(max_size=40), st.sampled_from([*PLAIN_HEADS, b""]))
def test_fast_path_matches_the_general_path_on_arbitrary_bytes(tail: bytes, head: bytes) -> None:
    short = decoded(head + tail)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(requests, "PLAIN_HEADS", frozenset())

        assert short == decoded(head + tail)


@pytest.mark.parametrize(
    "fields",
    [
        {"op": "set", "key": b"k", "value": b"v"},
        {"op": "set", "id": 1, "timeout_ms": 700, "key": b"k", "value": b"v"},
        {"op": "set", "id": 1, "timeout_ms": 700, "key": b"k", "value": b"v", "ttl_ms": 5}
        | {"session": 7, "seq": 2, "ack": 1},
        {"op": "get", "key": b"k"},
        {"op": "get", "id": "é" * ID_BYTES_MAX, "timeout_ms": 700, "read": "local", "key": b"k"},
    ],
)
def test_common_requests_take_the_fast_path(fields: dict[str, Any]) -> None:
    frame = msgspec.msgpack.encode(fields)

    assert frame[:1] in PLAIN_HEADS
    assert requests._plain_request(frame, LIMITS) is not None
