"""The fast path for plain batches and transactions gives the same request as the general path."""

from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftcache.limits import TTL_MS_MAX
from raftcache.protocol import operations
from raftcache.protocol.refusals import Refused
from raftcache.protocol.requests import decode_request
from raftcache.settings import Limits
from raftcache.store.model.commands import (
    Batch,
    Fenced,
    Get,
    IdempotentBatch,
    IdempotentCommand,
    Incr,
    RejectedOperation,
    Set,
)

LIMITS = Limits(value_bytes=8)


def decoded(fields: dict[str, Any], codec: Any = msgspec.msgpack) -> Any:
    """Return the decoded batch, or its refusal."""
    try:
        request = decode_request(codec.encode({"op": "batch", **fields}), LIMITS)
    except Refused as refused:
        return refused.code, refused.message
    return request.command or request.query


FIELDS: dict[str, Any] = {
    "seq": st.integers(1, 4) | st.just(-1),
    "value": st.sampled_from([b"v", "text", b"too long a value"]),
    "session": st.integers(7, 8),
    "ack": st.just(0),
    "prev": st.just(value=True),
    "id": st.just(1),
    "if_mod_rev": st.sampled_from([0, 3, 2**63 - 1, 2**63, -1, None, False, 1.0, "1"]),
    "ttl_ms": st.sampled_from([1, TTL_MS_MAX, 0, TTL_MS_MAX + 1, None, 1.5, "1"]),
}
KEY = st.sampled_from([b"k", "text", b"", b"x" * 2305])
PLAIN_OP = st.sampled_from(
    [
        {"op": "set", "key": b"k", "value": b"v"},
        {"op": "set", "key": b"k", "value": b"v", "ttl_ms": 5},
        {"op": "set", "key": b"k", "value": b"12345678", "if_mod_rev": 0},
        {"op": "get", "key": b"k"},
    ]
)
ODD_OP = st.fixed_dictionaries(
    {"op": st.sampled_from(["set", "get", "incr", "delete", "what"]), "key": KEY}, optional=FIELDS
)


@given(
    st.lists(PLAIN_OP | ODD_OP, max_size=5),
    st.sampled_from([None, 0, 1, 2, 3, 4]),
    st.fixed_dictionaries(
        {}, optional={"session": st.just(7), "ack": st.integers(0, 3), "seq": st.just(9)}
    ),
)
def test_fast_batch_decoding_equals_the_general_path(
    ops: list[Any], first: int | None, whole: dict[str, Any]
) -> None:
    if first is not None:
        ops = [{"seq": seq, **op} for seq, op in enumerate(ops, first)]
    fields = {"ops": ops, **whole}
    short = decoded(fields)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(operations, "plain_batch", lambda _wire, _value_bytes: None)
        general = decoded(fields)

    assert short == general


@pytest.mark.parametrize(
    "odd",
    [
        {},
        *({"if_mod_rev": rev} for rev in (0, 3, 2**63 - 1, 2**63, -1, None, False, 1.0, "1")),
        *({"ttl_ms": ms, "if_mod_rev": 0} for ms in (1, TTL_MS_MAX, 0, TTL_MS_MAX + 1, None)),
        *({"value": value} for value in ("text", b"12345678", b"123456789")),
        *({"key": key} for key in ("text", b"", b"x" * 2304, b"x" * 2305)),
        {"seq": 1},
        {"prev": True},
        {"if_value": b"v"},
        {"op": "delete"},
    ],
)
@pytest.mark.parametrize("count", [0, 999, 1_000])
def test_fast_decoding_of_a_transaction_equals_the_general_path(
    odd: dict[str, Any], count: int
) -> None:
    plain = {"op": "set", "key": b"k", "value": b"v"}
    fields = {"op": "txn", "then": [plain] * count + [plain | odd], "session": 7, "seq": 2}
    short = decoded(fields)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(operations, "plain_sets", lambda _raw, _value_bytes: None)
        assert short == decoded(fields)


def sets(*seqs: int) -> list[dict[str, Any]]:
    return [{"op": "set", "key": "k", "value": "v", "seq": seq} for seq in seqs]


def test_consecutive_sequence_numbers_form_a_run() -> None:
    fields = {"ops": sets(4, 5), "session": 7, "ack": 3}
    mixed = {**fields, "ops": [*sets(4), {"op": "incr", "key": "n", "seq": 5}]}

    run = decoded(fields)

    assert run == decoded(fields, msgspec.json)
    assert (run.session, run.first_seq, run.ack) == (7, 4, 3)
    assert run.ops == (Set(b"k", b"v"), Set(b"k", b"v"))
    assert [type(op) for op in run.unrolled().ops] == [IdempotentCommand, IdempotentCommand]
    one = decoded({**fields, "ops": sets(4)})
    assert one == Batch(run.unrolled().ops[:1])
    assert decoded(mixed).ops == (Set(b"k", b"v"), Incr(b"n"))


@pytest.mark.parametrize(
    "ops",
    [
        sets(4, 6),
        sets(5, 4),
        sets(4, 4),
        [*sets(4), {"op": "get", "key": "k"}],
        [*sets(4), {**sets(5)[0], "session": 8}],
        [*sets(4), {**sets(5)[0], "ack": 1}],
        [*sets(4), {"op": "set", "key": "k", "value": "v"}],
    ],
)
def test_non_consecutive_sequence_numbers_form_no_run(ops: list[dict[str, Any]]) -> None:
    assert isinstance(decoded({"ops": ops, "session": 7, "ack": 3}), Batch)


def test_acknowledged_sequence_number_fails_only_its_operation() -> None:
    batch = decoded({"ops": sets(3, 4), "session": 7, "ack": 3})

    assert isinstance(batch, Batch)
    assert [type(op) for op in batch.ops] == [RejectedOperation, IdempotentCommand]


def test_fenced_batch_keeps_its_sequence_numbers() -> None:
    fence = {"key": b"lock", "create_rev": 5}

    fenced = decoded({"ops": sets(4, 5), "session": 7, "ack": 3, "fence": fence})

    assert isinstance(fenced, Fenced)
    assert isinstance(fenced.op, Batch)
    assert [type(op) for op in fenced.op.ops] == [IdempotentCommand, IdempotentCommand]


def test_plain_batches_need_no_session() -> None:
    gets = [{"op": "get", "key": b"k"}] * 2

    assert decoded({"ops": gets}) == Batch((Get(b"k"), Get(b"k")))
    assert not isinstance(decoded({"ops": sets(4, 5)}), IdempotentBatch)
