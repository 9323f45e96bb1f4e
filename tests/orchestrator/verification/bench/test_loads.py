"""The requests of benchmark loads."""

from typing import Any

import msgspec
import pytest

from orchestrator.verification.bench.loads import (
    ENCODED_BYTES_MAX,
    Load,
    fill_requests,
    key_of,
    requests_of,
    value_of,
    whole,
)
from raftcache.protocol.requests import decode_request
from raftcache.settings import Limits

LIMITS = Limits(value_bytes=16 * 1024 * 1024, request_bytes=64 * 1024 * 1024)


def decoded(load: Load) -> list[dict[str, Any]]:
    return [msgspec.msgpack.decode(whole(request, 42)) for request in requests_of(load)]


@pytest.mark.parametrize("mix", ["set", "get", "90/10"])
@pytest.mark.parametrize("batch", [1, 7])
def test_a_node_takes_every_request(mix: str, batch: int) -> None:
    """Requests are assembled from bytes; a wrong one would make the benchmark measure errors."""
    load = Load(clients=1, mix=mix, batch=batch, value_bytes=20)

    for request in requests_of(load)[:200]:
        found = decode_request(whole(request, 42), LIMITS)
        assert (found.id, found.op) == ("000042", "batch" if batch > 1 else found.op)


def test_a_set_writes_a_value_of_the_asked_size() -> None:
    load = Load(clients=1, value_bytes=33)

    first = decoded(load)[0]

    assert first == {"op": "set", "id": "000042", "key": key_of(0), "value": value_of(load)}
    assert len(first["value"]) == 33


@pytest.mark.parametrize("batch", [1, 10])
def test_of_ten_operations_nine_are_gets(batch: int) -> None:
    load = Load(clients=1, mix="90/10", batch=batch, value_bytes=8)

    made = decoded(load)

    operations = [one for request in made for one in request.get("ops", [request])]
    sets = sum(one["op"] == "set" for one in operations)
    assert sets * 10 == len(operations)


def test_every_key_is_asked_for_and_was_written_before() -> None:
    load = Load(clients=1, mix="get")

    asked = {one["key"] for one in decoded(load)}
    written = {
        one["key"]
        for body in fill_requests(load)
        for request in [msgspec.msgpack.decode(body)]
        for one in request.get("ops", [request])
    }

    assert asked == written == {key_of(number) for number in range(load.keys)}


@pytest.mark.parametrize("load", [Load(1, value_bytes=1024 * 1024), Load(1, batch=1_000)])
def test_large_requests_are_few(load: Load) -> None:
    size = sum(len(whole(request, 0)) for request in requests_of(load))

    assert size < 2 * ENCODED_BYTES_MAX
    assert max(map(len, fill_requests(load))) < 2 * 1024 * 1024 + 1024
