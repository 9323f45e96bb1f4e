"""A deeply nested document in any field of any request is a bad request."""

import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import msgspec
import pytest

from raftcache.operations import OPERATIONS
from raftcache.protocol.refusals import Refused
from raftcache.protocol.replies import ReplyHeader, encode_refused
from raftcache.protocol.requests import decode_request
from raftcache.settings import Limits

MARK = "nested here"
WIRES = [row.request for row in OPERATIONS.values()]
NESTINGS = {
    msgspec.json: [(b"[", b"0", b"]"), (b'{"a":', b"0", b"}")],
    msgspec.msgpack: [(b"\x91", b"\x00", b""), (b"\x81\xa1a", b"\x00", b"")],
}


def errors_of(codec, fields, depth):
    """Return the errors of a request in which ``MARK`` is replaced by each kind of nesting."""
    errors = set()
    for begin, middle, end in NESTINGS[codec]:
        nested = begin * depth + middle + end * depth
        try:
            request = decode_request(
                codec.encode(fields).replace(codec.encode(MARK), nested), Limits()
            )
        except Refused as refused:
            errors.add(codec.decode(encode_refused(refused, ReplyHeader("n", 1, None, 0)))["error"])
        else:
            errors.add(request.query.ops[0].error)  # An operation of a batch fails alone.
    return errors


@pytest.fixture
def small_stack():
    """A thread. Since Python 3.14, only the size of the stack limits the depth of a decoder."""
    usual = threading.stack_size(512 * 1024)
    with ThreadPoolExecutor(1) as thread:
        yield thread
    threading.stack_size(usual)


@pytest.mark.parametrize("codec", NESTINGS, ids=["json", "msgpack"])
def test_every_field_refuses_deep_nesting(codec, small_stack):
    def check_all_fields():
        for wire in WIRES:
            for field in (*wire.__struct_encode_fields__, "op", "unknown"):
                fields = {"op": wire.__struct_config__.tag, field: MARK}

                assert errors_of(codec, fields, 20_000) == {"bad_request"}, fields

    assert len(WIRES) > 15
    small_stack.submit(check_all_fields).result()


@pytest.mark.parametrize("codec", NESTINGS, ids=["json", "msgpack"])
@pytest.mark.parametrize(
    "fields",
    [
        {"op": "get", "key": "k", "id": MARK},
        {"op": "set", "key": "k", "value": MARK},
        {"op": "batch", "ops": [{"key": MARK, "op": "get"}]},
        {"op": "txn", "compare": [{"key": "k", "field": "value", "cmp": "=", "to": MARK}]},
        {"op": "fault_set", "rules": MARK},
    ],
    ids=lambda fields: fields["op"],
)
def test_nesting_around_the_recursion_limit_is_refused(codec, fields):
    for depth in range(sys.getrecursionlimit() - 120, sys.getrecursionlimit() + 5):
        assert errors_of(codec, fields, depth) == {"bad_request"}, depth
