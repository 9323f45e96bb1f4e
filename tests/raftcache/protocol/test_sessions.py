"""Session fields in requests and replies."""

import json
from typing import Any

import msgspec
import pytest

from raftcache.protocol.refusals import Refused
from raftcache.protocol.replies import ReplyHeader, encode_reply
from raftcache.protocol.requests import Request, decode_request
from raftcache.settings import Limits
from raftcache.status import Leader
from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import (
    Batch,
    CloseSession,
    IdempotentCommand,
    Incr,
    KeepAlive,
    OpenSession,
    RaiseVersion,
    RejectedOperation,
    Set,
    encode_commands,
)

NUMBERS = {"session": 7, "seq": 3, "ack": 2}


def decoded(codec: Any = msgspec.msgpack, **fields: Any) -> Request:
    return decode_request(codec.encode(fields), Limits())


def test_sessions_have_commands() -> None:
    assert decoded(op="session_open", ttl_ms=5).command == OpenSession(5)
    assert decoded(op="session_keepalive", session=7).command == KeepAlive(7)
    assert decoded(op="session_close", session=7).command == CloseSession(7)


def test_both_encodings_make_one_digest() -> None:
    as_bin = decoded(op="set", key=b"k", value=b"v", timeout_ms=50, **NUMBERS).command
    as_str = decoded(op="set", key="k", value="v", forward=False, **NUMBERS).command
    as_json = decoded(msgspec.json, op="set", key={"b64": "aw=="}, value="v", **NUMBERS).command

    assert isinstance(as_bin, IdempotentCommand)
    assert as_bin == as_str == as_json
    assert as_bin == IdempotentCommand(7, 3, 2, as_bin.digest, Set(b"k", b"v"))


@pytest.mark.parametrize(
    "other",
    [
        {"value": b"w"},
        {"key": b"l"},
        {"prev": True},
        {"if_mod_rev": 0},
        {"if_value": b""},
        {"ttl_ms": 5},
        {"op": "delete"},
    ],
)
def test_another_operation_has_another_digest(other: dict[str, Any]) -> None:
    fields = {"op": "set", "key": b"k", "value": b"v", **NUMBERS}
    changed = {**fields, **other}
    if changed["op"] == "delete":
        del changed["value"]

    first, second = decoded(**fields).command, decoded(**changed).command

    assert isinstance(first, IdempotentCommand)
    assert isinstance(second, IdempotentCommand)
    assert first.digest != second.digest


def test_operations_of_a_batch_take_the_session_from_it() -> None:
    ops = [
        {"op": "incr", "key": "n", "seq": 4},
        {"op": "incr", "key": "n", "seq": 9, "session": 8, "ack": 0},
        {"op": "incr", "key": "n"},
        {"op": "get", "key": "n", "seq": 5},
        {"op": "incr", "key": "n", "seq": 2},
        {"op": "incr", "key": "n", "session": 8},
    ]

    command = decoded(op="batch", ops=ops, session=7, ack=2).command

    assert isinstance(command, Batch)
    first, second, third, fourth, fifth, sixth = command.ops
    assert isinstance(first, IdempotentCommand)
    assert isinstance(second, IdempotentCommand)
    assert (first.session, first.seq, first.ack, first.op) == (7, 4, 2, Incr(b"n"))
    assert (second.session, second.seq, second.ack) == (8, 9, 0)
    assert third == Incr(b"n")
    assert not isinstance(fourth, IdempotentCommand)
    assert isinstance(fifth, RejectedOperation)
    assert "`seq` 2 is not above `ack` 2" in fifth.message
    assert isinstance(sixth, RejectedOperation)


def test_a_batch_has_one_number_or_its_operations_have() -> None:
    plain: list[dict[str, Any]] = [{"op": "incr", "key": "n"}]
    numbered: list[dict[str, Any]] = [{"op": "incr", "key": "n", "seq": 4}, *plain]

    whole = decoded(op="batch", ops=plain, **NUMBERS).command
    both = decoded(op="batch", ops=numbered, **NUMBERS).command
    homeless = decoded(op="batch", ops=numbered).command

    assert isinstance(whole, IdempotentCommand)
    assert whole.op == Batch((Incr(b"n"),))
    assert isinstance(both, IdempotentCommand)
    assert isinstance(both.op, Batch)
    assert isinstance(both.op.ops[0], RejectedOperation)
    assert isinstance(homeless, Batch)
    assert isinstance(homeless.ops[0], RejectedOperation)


def test_reads_ignore_sequence_numbers() -> None:
    assert decoded(op="get", key="k", **NUMBERS).command is None
    assert decoded(op="batch", ops=[{"op": "get", "key": "k"}], **NUMBERS).command is None
    assert decoded(op="ping", session=7).is_own


def test_other_common_fields_still_belong_to_the_batch() -> None:
    op = {"op": "incr", "key": "n", "seq": 4, "session": 7, "timeout_ms": 9}

    command = decoded(op="batch", ops=[op, {"op": "incr", "key": "n"}]).command

    assert isinstance(command, Batch)
    assert isinstance(command.ops[0], RejectedOperation)
    assert "belongs to the batch" in command.ops[0].message


class Server:
    """A state machine that takes encoded requests."""

    def __init__(self) -> None:
        self.machine = StateMachine()
        self.machine.apply(1, encode_commands([RaiseVersion(3)], 0))

    def __call__(self, codec: Any = msgspec.json, **fields: Any) -> dict[str, Any]:
        """Send a request, and return the reply without its common fields."""
        request = decoded(codec, **fields)
        assert request.command is not None
        data = encode_commands([request.command], self.machine.time_ms)
        [result] = self.machine.apply(self.machine.last_applied + 1, data)
        header = ReplyHeader("n1", 3, Leader("n2", ""), 7)
        reply: dict[str, Any] = codec.decode(encode_reply(request, header, result))
        for name in ("id", "node", "term", "leader", "store_rev", "message"):
            reply.pop(name, None)
        return reply


def test_session_replies_and_errors_match_the_protocol() -> None:
    ask = Server()

    assert ask(op="session_open", ttl_ms=500) == {"ok": True, "session": 1, "ttl_ms": 500}
    assert ask(op="session_keepalive", session=1) == {"ok": True, "session": 1, "ttl_ms": 500}
    incr = {"op": "incr", "key": "n", "session": 1}
    first = ask(**incr, seq=2, ack=1)
    assert first == ask(msgspec.msgpack, **incr, seq=2) == {"ok": True, "value": 1, "mod_rev": 1}
    codes = {
        "stale_seq": {**incr, "seq": 1},
        "window_full": {**incr, "seq": 1026},
        "bad_request": {**incr, "seq": 2, "by": 2},
        "session_expired": {**incr, "session": 2, "seq": 1},
    }
    applied = {code: ask(**fields) for code, fields in codes.items()}
    assert applied == {
        "stale_seq": {"ok": False, "error": "stale_seq", "applied": "unknown"},
        "window_full": {"ok": False, "error": "window_full", "applied": "no"},
        "bad_request": {"ok": False, "error": "bad_request", "applied": "no"},
        "session_expired": {"ok": False, "error": "session_expired", "applied": "unknown"},
    }
    large = {"op": "set", "key": "k", "value": "x" * 70_000, "prev": True, "session": 1}
    assert ask(**large, seq=3)["ok"]
    assert len(ask(**large, seq=4)["prev"]) == 70_000
    assert ask(**large, seq=4) == {"ok": True, "reply_dropped": True}
    assert ask(op="session_close", session=1) == {"ok": True, "session": 1, "ttl_ms": 0}
    expired = {"ok": False, "error": "session_expired", "applied": "unknown"}
    assert ask(op="session_close", session=1) == expired


def test_full_session_table_is_overloaded_with_retry_after() -> None:
    ask = Server()
    limits = msgspec.structs.replace(ask.machine.keyspace.sessions.limits, sessions=0)
    ask.machine.keyspace.sessions.limits = limits

    assert ask(op="session_open", ttl_ms=500) == {
        "ok": False,
        "error": "overloaded",
        "applied": "no",
        "retry_after_ms": 1000,
    }


def test_error_in_a_batch_has_its_own_applied_field() -> None:
    ask = Server()

    reply = ask(op="batch", ops=[{"op": "incr", "key": "n", "seq": 1, "session": 9}])

    assert [result["applied"] for result in reply["results"]] == ["unknown"]


def test_a_refused_request_names_the_field() -> None:
    with pytest.raises(Refused, match="`seq` needs `session`"):
        decode_request(json.dumps({"op": "incr", "key": "n", "seq": 1}).encode(), Limits())
