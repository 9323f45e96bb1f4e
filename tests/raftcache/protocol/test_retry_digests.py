"""A retry may reach a node with other settings, so no setting may change the digest of a write."""

import msgspec
import pytest

from raftcache.operations import OPERATIONS
from raftcache.protocol.operations import any_write
from raftcache.protocol.requests import decode_request
from raftcache.settings import Limits
from raftcache.store.model.commands import IdempotentCommand
from tests.support.protocol_page import examples

pytestmark = pytest.mark.completeness

EXAMPLES = [example for example in examples() if example.reply["ok"]]
WRITES = [name for name, row in OPERATIONS.items() if row.writes]
NUMBER = {"session": 1, "seq": 1, "ack": 0}
FENCE = {"key": "lock", "create_rev": 1}
OTHER_CHOICES = {"eviction": "none", "never_evict": ("",)}
"""Another value for each setting that is not a number."""


def other_limits():
    """Return limits in which every setting differs from its default."""
    defaults = msgspec.structs.asdict(Limits())
    halves = {name: value // 2 for name, value in defaults.items() if type(value) is int}
    assert defaults.keys() == halves.keys() | OTHER_CHOICES.keys(), "add it to OTHER_CHOICES"
    return Limits(**halves, **OTHER_CHOICES)


def command_of(request, limits):
    return decode_request(msgspec.json.encode(request), limits, any_write).command


def forms_of(request, row):
    """Yield a write alone, with a fence, and in each kind of request that can contain it."""
    if row.scope != "keys":
        yield request
        return
    write = without(request, "id", "b64", "timeout_ms", "fence", *NUMBER)
    if "ops" in write:
        write["ops"] = [without(operation, *NUMBER) for operation in write["ops"]]
    yield write | NUMBER
    if "fence" in row.request.__struct_fields__:
        yield write | NUMBER | {"fence": FENCE}
    if row.in_batch:
        yield {"op": "batch", "ops": [write], **NUMBER}
        yield {"op": "group", "do": [{"op": "group", "do": [write]}], **NUMBER}
        if row.name != "mark" and not write.keys() & {"hold", "flush"}:
            yield {"op": "txn", "then": [write], "else": [write], **NUMBER}
            yield {"op": "redis_transaction", "step": "execute", "do": [write], **NUMBER}


def without(request, *names):
    return {name: value for name, value in request.items() if name not in names}


def identity_of(command):
    """Return the digest of a write with a sequence number, and otherwise the whole command."""
    return command.digest if type(command) is IdempotentCommand else command


@pytest.mark.parametrize("name", WRITES)
def test_the_digest_of_a_write_is_independent_of_the_settings(name):
    requests = [example.request for example in EXAMPLES if example.op == name]
    writes = [request for request in requests if command_of(request, Limits()) is not None]
    assert writes, "docs/reference/protocol.md needs an example"

    for write in writes:
        for request in forms_of(write, OPERATIONS[name]):
            first = command_of(request, Limits())
            assert (type(first) is IdempotentCommand) == ("seq" in request), request
            for limits in (other_limits(), Limits(value_bytes=1)):
                assert identity_of(command_of(request, limits)) == identity_of(first), (
                    f"see _ADDED_BY_NODE in raftcache/protocol/idempotency.py: {request}"
                )
