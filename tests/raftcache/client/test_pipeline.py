"""How a pipeline divides its operations into batches."""

from collections.abc import Sequence

import pytest

from raftcache.client import BadRequest, Get, Operation, Outcome, Pipeline, Record, Set, TooLarge
from raftcache.client.requests import wire_format
from raftcache.client.requests.value_codecs import BYTES, JSON


def test_a_batch_ends_before_it_is_too_large_for_a_node():
    """A node closes the connection without an error if a request is far over the limit."""
    sent = []

    def perform(operations: Sequence[Operation]) -> list[Outcome]:
        sets = [operation for operation in operations if isinstance(operation, Set)]
        sent.append([len(operation.value) for operation in sets])
        return [len(operation.value) for operation in sets]

    sizes = [400_000, 400_000, 400_000, 3_000_000, 1, 1]
    with Pipeline(BYTES, perform) as pipe:
        results = [pipe.set("k", b"x" * size) for size in sizes]

    assert sent == [[400_000, 400_000], [400_000], [3_000_000], [1, 1]]
    assert [result.result() for result in results] == sizes


def test_a_batch_is_divided_if_the_nodes_take_smaller_requests_only():
    sent = []

    def perform(operations: Sequence[Operation]) -> list[Outcome]:
        if len(operations) > 30:
            raise TooLarge("too_large: the request")
        sent.append(len(operations))
        return [len(sent)] * len(operations)

    with Pipeline(BYTES, perform) as pipe:
        results = [pipe.incr("k") for _ in range(100)]

    assert sum(sent) == 100
    assert [result.result() for result in results] == sorted(result.result() for result in results)


def test_reads_that_did_not_fit_in_a_reply_are_repeated_unless_a_write_followed():
    record = Record(b"value", 1, 1, 1)

    def perform(operations: Sequence[Operation]) -> list[Outcome]:
        room = iter([record, record])
        return [
            next(room, TooLarge("too_large: the reply")) if isinstance(operation, Get) else 7
            for operation in operations
        ]

    with Pipeline(BYTES, perform) as pipe:
        results = [pipe.get("k") for _ in range(5)]
    assert [result.result() for result in results] == [b"value"] * 5

    with Pipeline(BYTES, perform) as pipe:
        results = [pipe.get("k") for _ in range(3)]
        pipe.set("k", "new")
        last = pipe.get("k")
    assert results[1].result() == b"value"
    with pytest.raises(TooLarge):
        results[2].result()
    assert last.result() == b"value"


def test_failed_batch_discards_later_operations_and_the_pipeline_stays_usable():
    sent = []

    def perform(operations: Sequence[Operation]) -> list[Outcome]:
        sent.append(len(operations))
        if len(sent) == 1:
            raise BadRequest("the first one")
        return [1] * len(operations)

    pipe = Pipeline(BYTES, perform)
    for _ in range(3):
        pipe.set("k", b"x" * 600_000)
    with pytest.raises(BadRequest):
        pipe.send()
    assert (sent, len(pipe)) == ([1], 0)

    pipe.set("k", b"x")
    pipe.send()
    assert sent == [1, 1]


def test_invalid_operation_is_refused_when_it_is_added():
    pipe = Pipeline(JSON, lambda operations: [1] * len(operations))

    with pytest.raises(TypeError):
        pipe.set("k", object())
    with pytest.raises(ValueError, match="ttl is -1"):
        pipe.set("k", 1, ttl=-1)
    with pytest.raises(TypeError, match="'get k' is not an operation"):
        pipe.add("get k")
    assert len(pipe) == 0


@pytest.mark.parametrize("values", [1, 3])
def test_request_over_the_frame_limit_is_not_sent(values):
    value = b"x" * (wire_format.FRAME_BYTES_MAX // values)
    fields = {"ops": [{"op": "set", "key": b"k", "value": value}] * values}

    with pytest.raises(TooLarge, match="not sent") as caught:
        wire_format.encode_request("batch", fields, request_id=1, timeout_ms=1)

    assert caught.value.applied == "no"
