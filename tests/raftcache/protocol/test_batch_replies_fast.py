"""The fast path for batch, group and range replies gives the same bytes as the general path."""

from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftcache.protocol.replies import _FIELDS, ReplyHeader, _encode, encode_reply, plain_results
from raftcache.protocol.requests import decode_request
from raftcache.settings import Limits
from raftcache.status import Leader
from raftcache.store.collections.outcome import Outcome
from raftcache.store.model.results import (
    BatchResult,
    ChunkResult,
    CollectionItem,
    CollectionResult,
    DeleteResult,
    Failure,
    GetResult,
    Item,
    ItemWithLifetime,
    RangeResult,
    SetResult,
    TxnResult,
)

HEADER = ReplyHeader("n1", 3, Leader("n2", "tcp://127.0.0.1:7402"), 7)
ASKED = decode_request(msgspec.msgpack.encode({"op": "ping", "id": "x"}), Limits())

NUMBERS = st.integers(0, 2**63 - 1)
VALUES = st.none() | st.binary(max_size=300)
PLAIN_SETS = st.builds(SetResult, NUMBERS, st.booleans())
SETS = st.builds(SetResult, NUMBERS, st.booleans(), VALUES, st.booleans(), st.booleans())
GETS = st.builds(
    GetResult,
    *(st.booleans(), VALUES, NUMBERS, NUMBERS, NUMBERS),
    *(st.none() | NUMBERS, st.none() | NUMBERS),
)
OTHERS = st.builds(DeleteResult, st.integers(0, 1)) | st.just(Failure("conflict", "no", 7, b"v"))


@given(
    st.lists(PLAIN_SETS, max_size=20)
    | st.lists(GETS, max_size=20)
    | st.lists(SETS, max_size=20)
    | st.lists(PLAIN_SETS | GETS | OTHERS, max_size=20)
)
def test_fast_batch_reply_equals_the_general_encoding(results: list[Any]) -> None:
    for result in BatchResult(results), TxnResult(True, results), ChunkResult(True, results):
        general = _encode(ASKED, HEADER, _FIELDS[type(result)](result), ok=True)

        assert encode_reply(ASKED, HEADER, result) == general


@pytest.mark.parametrize("kind", [TxnResult, ChunkResult])
def test_fast_group_reply_equals_the_general_encoding(kind: type[TxnResult]) -> None:
    outcome = Outcome(1, "zset", 2, [b"m"], [None], [0.5], [3], 4, True, "overflow", b"id", [[]])
    results = [CollectionResult(outcome, 5, 6), GetResult(), Failure("conflict", "no")]
    result = kind(True, [*results, TxnResult(True, results), TxnResult(False, [])])

    general = _encode(ASKED, HEADER, _FIELDS[kind](result), ok=True)

    assert encode_reply(ASKED, HEADER, result) == general


@pytest.mark.parametrize("value", [None, b"", b"v"])
def test_fast_page_equals_the_general_encoding(value: bytes | None) -> None:
    items = [
        Item(b"a", value, 1, 2, 3),
        ItemWithLifetime(b"b", value, 1, 2, 3, 4, None),
        ItemWithLifetime(b"c", value, 1, 2, 3, None, 5),
        CollectionItem(b"d", None, 1, 2, 3, 4, 5, "set", 6, 7),
    ]
    result = RangeResult(items, len(items), True, 8)

    general = _encode(ASKED, HEADER, _FIELDS[RangeResult](result), ok=True)

    assert encode_reply(ASKED, HEADER, result) == general


def test_fast_path_covers_plain_set_and_get_results() -> None:
    assert plain_results([SetResult(7, created=True)] * 2)
    assert plain_results([GetResult(), GetResult(True, b"v", 1, 1, 1)])
    assert plain_results([SetResult(7, created=True), GetResult()]) is None
    assert plain_results([SetResult(7, True, b"v", has_prev=True)]) is None
