"""A field of the error says whether one operation or the whole transaction is too large."""

import msgspec
import pytest

from raftcache.client.requests.wire_format import error_of
from raftcache.protocol.refusals import Refused
from raftcache.protocol.replies import ReplyHeader, encode_refused, encode_reply
from raftcache.protocol.requests import decode_request
from raftcache.settings import Limits
from raftcache.store.model.results import Failure

HEADER = ReplyHeader("n1", 1, None, 0)
SET = {"op": "set", "key": b"k", "value": b""}


def decoded(operations):
    return decode_request(msgspec.msgpack.encode({"op": "txn", "then": operations}), Limits())


@pytest.mark.parametrize(
    ("operations", "in_operation"),
    [([SET, SET | {"key": bytes(100_000)}], True), ([SET] * 20_000, False)],
)
def test_a_refusal_tells_the_cause(operations, in_operation):
    with pytest.raises(Refused) as refused:
        decoded(operations)
    reply = msgspec.msgpack.decode(encode_refused(refused.value, HEADER))

    assert (reply["error"], reply["in_operation"]) == ("too_large", in_operation)
    assert error_of(reply).extra["in_operation"] is in_operation


def test_a_failure_in_the_store_is_that_of_an_operation():
    reply = encode_reply(decoded([SET]), HEADER, Failure("too_large", ""))

    assert msgspec.msgpack.decode(reply)["in_operation"] is True
