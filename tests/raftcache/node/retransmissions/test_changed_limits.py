"""A retried write gets its original reply, even if the node's limits have changed meanwhile."""

import msgspec
import pytest

from orchestrator.verification.simulation.profile import CALM
from raftcache.protocol import idempotency
from raftcache.protocol.requests import decode_request
from raftcache.settings import Limits
from raftcache.store.model.commands import (
    COMMAND_VERSION,
    Append,
    Batch,
    RejectedOperation,
    Set,
    command_digest,
)
from tests.support.simulated_nodes import ask_with_retries, caught_up, open_session, ready, versions

LIMIT = 1_000
VALUE = b"v" * LIMIT
SET = {"op": "set", "key": b"a", "value": VALUE}
APPEND = {"op": "append", "key": b"b", "value": VALUE}
INCR = {"op": "incr", "key": b"n"}
HAS_VALUE = {"key": b"a", "field": "value", "cmp": "!=", "to": VALUE}
WRITES = {
    "set": {**SET, "seq": 1},
    "set if": {**SET, "value": b"short", "if_value": VALUE, "seq": 1},
    "delete if": {"op": "delete", "key": b"a", "if_value": VALUE, "seq": 1},
    "append": {**APPEND, "seq": 1},
    "short append": {**APPEND, "value": b"short", "seq": 1},
    "fenced": {**APPEND, "fence": {"key": b"lock", "create_rev": 1}, "seq": 1},
    "batch": {"op": "batch", "ops": [SET, APPEND, INCR], "seq": 1},
    "numbered sets": {"op": "batch", "ops": [{**SET, "seq": 1}, {**SET, "seq": 2}]},
    "numbered operations": {"op": "batch", "ops": [{**APPEND, "seq": 1}, {**INCR, "seq": 3}]},
    "txn": {"op": "txn", "compare": [HAS_VALUE], "then": [APPEND], "else": [SET], "seq": 1},
    "group": {"op": "group", "do": [INCR, {"op": "group", "do": [APPEND]}], "seq": 1},
}


def with_limit(value_bytes):
    return msgspec.structs.replace(CALM, value_bytes_max=value_bytes)


def restart_with(cluster, value_bytes):
    cluster.profile = with_limit(value_bytes)
    for name in cluster.names:
        cluster.kill(name)
    for name in cluster.names:
        cluster.start(name)
    assert {process.server.limits.value_bytes for process in cluster.running} == {value_bytes}
    cluster.run_until(lambda: versions(cluster) == {COMMAND_VERSION})


def answer(cluster, node, request):
    reply = ask_with_retries(cluster, node, request)
    return {name: reply[name] for name in reply.keys() - {"id", "node", "term", "leader"}}


def stored(cluster, node):
    return ask_with_retries(cluster, node, {"op": "range", "prefix": b""})["items"]


@pytest.mark.slow
@pytest.mark.parametrize("limit", [LIMIT - 1, LIMIT + 1])
@pytest.mark.parametrize("name", WRITES)
def test_a_repeated_write_gets_its_first_answer_from_every_node(name, limit):
    cluster, leader, _ = ready(profile=with_limit(LIMIT))
    cluster.ask(leader, "set", key=b"lock", value=b"")
    request = {**WRITES[name], "session": open_session(cluster, leader)}
    first, items = answer(cluster, leader, request), stored(cluster, leader)
    assert "too_large" not in str(first)

    restart_with(cluster, limit)

    assert [answer(cluster, node, request) for node in cluster.names] == [first] * 3
    assert stored(cluster, leader) == items
    caught_up(cluster)


@pytest.mark.parametrize("name", sorted(WRITES.keys() - {"short append"}))
def test_a_new_write_above_the_limit_is_refused_by_every_node(name):
    cluster, leader, _ = ready(profile=with_limit(LIMIT - 1))
    request = {**WRITES[name], "session": open_session(cluster, leader)}

    for node in cluster.names:
        assert f"a value has at most {LIMIT - 1}" in str(answer(cluster, node, request))

    assert {item["key"] for item in stored(cluster, leader)} <= {b"n"}


@pytest.mark.parametrize("limit", [LIMIT - 2, LIMIT])
@pytest.mark.parametrize("name", ["batch", "group"])
def test_a_write_of_which_a_part_was_refused_gets_its_first_answer(name, limit):
    cluster, leader, _ = ready(profile=with_limit(LIMIT - 1))
    request = {**WRITES[name], "session": open_session(cluster, leader)}
    first = answer(cluster, leader, request)
    assert "too_large" in str(first)

    restart_with(cluster, limit)

    assert answer(cluster, leader, request) == first


def test_only_the_repeated_operations_of_a_batch_may_exceed_the_limit():
    cluster, leader, _ = ready(profile=with_limit(LIMIT))
    session = open_session(cluster, leader)
    assert cluster.ask(leader, **SET, session=session, seq=1)["ok"]
    restart_with(cluster, LIMIT - 1)
    ops = [{**SET, "seq": 1}, {**APPEND, "seq": 2}, APPEND]

    reply = answer(cluster, leader, {"op": "batch", "ops": ops, "session": session})

    assert [result.get("error") for result in reply["results"]] == [None, "too_large", "too_large"]


def test_a_refused_write_is_applied_when_the_limit_is_raised():
    cluster, leader, _ = ready(profile=with_limit(LIMIT - 1))
    request = {**SET, "session": open_session(cluster, leader), "seq": 1}
    assert answer(cluster, leader, request)["error"] == "too_large"

    restart_with(cluster, LIMIT)

    assert answer(cluster, leader, request)["ok"]


@pytest.mark.parametrize("name", ["append", "batch", "numbered operations", "group"])
def test_a_digest_with_the_fields_of_the_node_is_still_recognised(name, monkeypatch):
    """In 0.2.0, the digests in the reply cache included fields that the node adds to a command."""
    cluster, leader, _ = ready(profile=with_limit(LIMIT))
    request = {**WRITES[name], "session": open_session(cluster, leader)}
    with monkeypatch.context() as released:
        released.setattr(idempotency, "digest_of", command_digest)
        first = answer(cluster, leader, request)

    restart_with(cluster, LIMIT)

    assert answer(cluster, leader, request) == first


def test_the_digest_of_an_append_is_that_of_0_2_0_with_the_default_limit():
    frame = msgspec.msgpack.encode({**APPEND, "session": 1, "seq": 1})

    digest = decode_request(frame, Limits(value_bytes=LIMIT)).command.digest

    assert digest == command_digest(Append(b"b", VALUE, None, Limits().value_bytes))


def test_the_digest_does_not_depend_on_the_text_of_an_error():
    def digest(message, value):
        ops = (RejectedOperation("bad_request", message), Set(b"a", value))
        return idempotency.digest_of(Batch(ops))

    assert digest("one text", b"1") == digest("another text", b"1") != digest("one text", b"2")
