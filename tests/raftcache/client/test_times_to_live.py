"""Times to live are seconds in the client and milliseconds in requests."""

import math

import pytest

from raftcache.client import Client, Expire, Incr, Record, Set
from raftcache.client.requests import wire_format
from raftcache.client.requests.specs import RequestBuilder
from raftcache.client.requests.value_codecs import BYTES
from tests.support.memory_node import MemoryNode
from tests.support.waiting import BOUND_S

PLANS = RequestBuilder(BYTES)


@pytest.mark.parametrize(
    ("plan", "op", "ttl_ms"),
    [
        (PLANS.write(Set("k", "v", ttl=1.5), wire_format.mod_rev_of), "set", 1_500),
        (PLANS.write(Set("k", "v", ttl=0.0011), wire_format.mod_rev_of), "set", 1),
        (
            PLANS.write(Set("k", "v", ttl=3_153_600_000), wire_format.mod_rev_of),
            "set",
            3_153_600_000_000,
        ),
        (PLANS.write(Incr("k", 1, 30), wire_format.result_reader("incr")), "incr", 30_000),
        (PLANS.write(Expire("k", 0.25), wire_format.result_reader("expire")), "expire", 250),
        (PLANS.write(Expire("k", None), wire_format.result_reader("expire")), "expire", None),
    ],
)
def test_seconds_become_milliseconds(plan, op, ttl_ms):
    assert (plan.op, plan.fields["ttl_ms"]) == (op, ttl_ms)


def test_omitted_ttl_is_not_sent():
    write = PLANS.write(Set("k", "v"), wire_format.mod_rev_of)

    assert "ttl_ms" not in write.fields
    assert "ttl_ms" not in PLANS.write(Incr("k", 1), wire_format.result_reader("incr")).fields


@pytest.mark.parametrize("ttl", [0, -1, 0.0001])
def test_invalid_ttl_is_refused(ttl):
    for operation in (Set("k", "v", ttl=ttl), Incr("k", ttl=ttl), Expire("k", ttl)):
        with pytest.raises(ValueError, match="at least a millisecond"):
            operation.fields(BYTES)


@pytest.mark.parametrize(("ttl_ms", "ttl"), [(None, None), (0, 0.0), (1_500, 1.5)])
def test_remaining_ttl_is_returned_in_seconds(ttl_ms, ttl):
    reply = {"found": True, "value": b"v", "mod_rev": 7, "create_rev": 3, "key_version": 2}

    assert wire_format.record_of(b"k", {**reply, "ttl_ms": ttl_ms}, BYTES) == Record(
        b"v", 7, 3, 2, ttl
    )
    assert wire_format.record_of(b"k", reply, BYTES) == Record(b"v", 7, 3, 2)


def test_expire_tells_whether_there_is_such_a_key():
    assert (
        PLANS.write(Expire("k", 1), wire_format.result_reader("expire")).read({"found": True})
        is True
    )
    reply = {"results": [{"ok": True, "found": False}]}
    assert wire_format.outcomes_of([Expire("k", 1)], reply, BYTES) == [False]


@pytest.mark.slow
def test_ttl_does_not_download_the_value():
    with MemoryNode() as node, Client(node.endpoint, timeout=BOUND_S) as client:
        client.set("key", "value")
        node.requests.clear()

        assert client.ttl("key") == math.inf

        reads = [request for request in node.requests if request["op"] in ("get", "range")]
        assert [request.get("keys_only") for request in reads] == [True]
