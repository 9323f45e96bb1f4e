"""Writes of both clients take effect once, over real sockets."""

import threading
from typing import Any

import pytest

from raftcache.client import (
    BadRequest,
    Compare,
    Conflict,
    Get,
    Incr,
    OutcomeUnknown,
    SessionExpired,
    Set,
    State,
    TooLarge,
    TxnResult,
    Unreachable,
    Unsupported,
)
from tests.support.clients import Blocking, connected
from tests.support.fake_node import FakeNode, Fields, Request, refusal
from tests.support.memory_node import serving


@pytest.fixture
def variant():
    return "plain"


def dies_of(op: str) -> Any:
    """Return trouble that kills the first node that has executed this operation."""
    struck = []

    def trouble(node: FakeNode, request: Request) -> bool:
        if request["op"] != op or struck:
            return False
        struck.append(node)
        node.die()
        return True

    return trouble


def test_the_first_write_opens_a_session_and_the_end_closes_it(kind, store):
    with serving(store) as nodes, connected(kind, *nodes) as client:
        client.get("k")
        assert store.ops() == ["get"]
        client.set("k", "v")
        client.set("k", "w")
        client.incr("n")
        [session] = store.sessions

    assert store.ops() == ["get", "session_open", "set", "set", "incr", "session_close"]
    writes = store.requests[2:5]
    assert [(r["session"], r["seq"], r["ack"]) for r in writes] == [
        (session, 1, 0),
        (session, 2, 1),
        (session, 3, 2),
    ]
    assert store.sessions == []


def test_a_client_leaves_a_session_that_another_one_uses(client, store):
    """After `up --wipe`, a new client may get the ID of an old session."""

    def other_has_acknowledged_more(request: Request) -> Fields | None:
        if request.get("session") != first or request["op"] == "session_keepalive":
            return None
        stale = refusal("stale_seq", "unknown")
        return {"results": [stale for _ in request["ops"]]} if "ops" in request else stale

    assert client.incr("n") == 1
    [first] = store.sessions
    store.refuse = other_has_acknowledged_more

    assert client.incr("n") == 2
    assert client.batch([Get("n"), Incr("n"), Incr("n"), Get("n")])[1:3] == [3, 4]
    store.refuse = lambda _request: None


@pytest.mark.parametrize("code", ["stale_seq", "session_expired"])
def test_a_batch_is_repeated_in_a_session_of_its_own(client, code, store):
    def refuse(request: Request) -> Fields | None:
        if request.get("session") != first or "ops" not in request:
            return None
        found = {"ok": True, "found": False}
        refused = refusal(code, "unknown")
        return {"results": [refused if "seq" in op else found for op in request["ops"]]}

    client.set("k", "v")
    [first] = store.sessions
    store.refuse = refuse

    assert client.batch([Incr("n"), Get("k"), Incr("n")])[::2] == [1, 2]


def test_write_with_a_lost_reply_is_retried_and_applied_once(kind, store):
    store.trouble = dies_of("incr")
    with serving(store, 2) as nodes, connected(kind, *nodes) as client:
        assert client.incr("n") == 1
        assert client.incr("n") == 2

    first, second, _ = [request for request in store.requests if request["op"] == "incr"]
    assert (first["seq"], first["session"]) == (second["seq"], second["session"])


def test_write_to_a_silent_node_is_retried_elsewhere_and_applied_once(kind, store):
    paused = []

    def trouble(node: FakeNode, request: Request) -> bool:
        if request["op"] == "incr" and not paused:
            paused.append(node)
        return node in paused

    store.trouble = trouble
    with serving(store, 2) as nodes, connected(kind, *nodes, timeout=60) as client:
        assert client.incr("n") == 1


def test_an_answer_that_comes_after_another_node_was_asked_is_taken(kind, store):
    other_was_asked = threading.Event()

    def slow(node: FakeNode, request: Request) -> Fields | None:
        if request["op"] != "incr":
            return store.ask(**request)
        other_was_asked.wait(60)
        return {"value": 41}

    def silent(node: FakeNode, request: Request) -> Fields | None:
        if request["op"] != "incr":
            return store.ask(**request)
        other_was_asked.set()
        return None

    with (
        FakeNode(slow) as first,
        FakeNode(silent) as second,
        connected(kind, first, second, timeout=60) as client,
    ):
        assert client.incr("n") == 41


def test_expired_session_is_replaced_transparently(client, store):
    client.incr("n")
    store.expire(*store.sessions)

    assert client.incr("n") == 2
    assert client.state is State.CONNECTED
    assert store.ops().count("session_open") == 2


def test_a_write_in_doubt_when_its_session_ended_is_unknown(kind, store):
    dies = dies_of("incr")

    def die_and_end_the_session(node: FakeNode, request: Request) -> bool:
        if not dies(node, request):
            return False
        store.expire(*store.sessions)
        return True

    store.trouble = die_and_end_the_session
    with serving(store, 2) as nodes, connected(kind, *nodes) as client:
        with pytest.raises(SessionExpired, match=r"read before you write again$") as raised:
            client.incr("n")

        assert raised.value.applied == "unknown"
        assert "open another session" not in raised.value.reason  # The gateways print the reason.
        assert client.incr("n") == 2


def test_dropped_reply_raises_an_error_with_applied_yes(kind, store):
    store.refuse = lambda request: {"reply_dropped": True} if request["op"] == "set" else None
    with (
        serving(store) as nodes,
        connected(kind, *nodes) as client,
        pytest.raises(OutcomeUnknown, match="took effect") as caught,
    ):
        client.set("k", "v")

    assert caught.value.applied == "yes"


@pytest.mark.parametrize("error", [Unsupported, BadRequest])
def test_a_write_is_never_sent_without_the_session_that_was_refused(client, store, error):
    store.refuse = lambda r: refusal(error.code) if r["op"] == "session_open" else None

    with pytest.raises(error):
        client.incr("n")

    assert store.ops() == ["session_open"]


def test_write_is_not_sent_if_its_session_cannot_be_opened(client, store):
    store.trouble = lambda _node, request: request["op"] == "session_open"  # silence
    client.get("k")
    with pytest.raises(Unreachable, match="nothing was changed"):
        client.incr("n", timeout=0.1)
    store.trouble = lambda _node, _request: False
    assert "incr" not in store.ops()


def test_doubt_about_a_session_is_no_doubt_about_the_write(client, store):
    message = "n1 has no majority: try again"
    unknown = refusal("timeout") | {"applied": "unknown", "message": message}
    store.refuse = lambda request: unknown if request["op"] == "session_open" else None

    with pytest.raises(Unreachable, match=r"no majority.*nothing was changed") as raised:
        client.incr("n", timeout=1)

    assert "may" not in str(raised.value)


def test_a_write_in_doubt_says_that_only_its_retry_has_changed_nothing(client, store):
    first = [refusal("timeout") | {"applied": "unknown"}]
    later = refusal("overloaded") | {"message": "the database is locked: nothing was changed"}
    store.refuse = lambda request: (first or [later]).pop() if request["op"] == "incr" else None

    with pytest.raises(OutcomeUnknown, match=r"is locked.*may have been done") as raised:
        client.incr("n", timeout=1)

    assert "nothing was changed (this concerns only the last step)" in str(raised.value)


def test_no_session_is_opened_if_exactly_once_is_off(connect, store):
    client = connect(exactly_once=False)
    client.set("k", "v")
    with pytest.raises(Unsupported, match="exactly_once=False"):
        client.session()

    assert store.ops() == ["set"]


def test_only_writes_in_a_batch_get_sequence_numbers(kind, store):
    store.trouble = dies_of("batch")
    with serving(store, 2) as nodes, connected(kind, *nodes) as client:
        outcomes = client.batch([Incr("n"), Get("n"), Set("k", "v", if_mod_rev=5), Incr("n")])

    assert (outcomes[0], outcomes[3]) == (1, 2)
    assert isinstance(outcomes[2], Conflict)
    assert store.values[b"n"] == b"2"
    batches = [request for request in store.requests if request["op"] == "batch"]
    assert [op.get("seq") for op in batches[1]["ops"]] == [1, None, 2, 3]


def test_a_pipeline_has_its_results_at_its_end(client):
    pipe = client.pipeline()
    first, second, third = pipe.incr("n"), pipe.get("n"), pipe.set("n", "x", if_mod_rev=77)
    fourth = pipe.get_record("n")
    assert (repr(first), len(pipe)) == ("<Deferred: not sent yet>", 4)
    with pytest.raises(RuntimeError, match="with"):
        first.result()
    client.run(pipe.send())

    assert first.result() == 1
    assert repr(first) == "<Deferred: 1>"
    assert second.result() == b"1"
    assert fourth.result().value == b"1"
    with pytest.raises(Conflict):
        third.result()
    assert len(pipe) == 0


def test_a_pipeline_of_any_size_goes_in_batches(client, store):
    with pytest.raises(TooLarge, match="pipeline"):
        client.batch([Incr("n")] * 1_001)
    pipe = client.pipeline()
    counts = [pipe.incr("n") for _ in range(2_500)]
    client.run(pipe.send())

    assert [count.result() for count in counts] == list(range(1, 2_501))
    assert [len(r["ops"]) for r in store.requests if "ops" in r] == [1_000, 1_000, 500]


def test_a_transaction_is_one_write_with_one_number(client, store):
    done = {"succeeded": False, "results": [{"ok": True, "found": False}]}
    store.refuse = lambda request: done if request["op"] == "txn" else None
    result = client.txn(
        [Compare("k", "value", "!=", "a"), Compare("l", "mod_rev", ">", 3)],
        [Set("k", "1"), Incr("n")],
        [Get("k")],
    )

    assert result == TxnResult(succeeded=False, results=(None,))
    request = next(request for request in store.requests if request["op"] == "txn")
    del request["id"], request["timeout_ms"]
    assert request == {
        "op": "txn",
        "session": store.sessions[0],
        "seq": 1,
        "ack": 0,
        "compare": [
            {"key": b"k", "field": "value", "cmp": "!=", "to": b"a"},
            {"key": b"l", "field": "mod_rev", "cmp": ">", "to": 3},
        ],
        "then": [
            {"op": "set", "key": b"k", "value": b"1"},
            {"op": "incr", "key": b"n", "by": 1},
        ],
        "else": [{"op": "get", "key": b"k"}],
    }


# The lease


def listening(client: Blocking) -> list[State]:
    seen = []
    client.add_listener(seen.append)
    return seen


def test_a_session_is_kept_alive(connect, store):
    client = connect(session_ttl=0.3)
    # If the host stalls, the write opens a new session.
    client.until(lambda: client.set("k", "v") and store.ops().count("session_keepalive") >= 3)


def test_unanswered_keepalives_suspend_then_lose_the_session(connect, store):
    store.receives_keepalives = False
    states = [State.CONNECTED, State.SUSPENDED, State.LOST]
    for session_ttl in (0.3, 1.5, 6):  # A host that stalls skips states of a short session.
        client = connect(session_ttl=session_ttl)
        seen = listening(client)
        client.set("k", "v")
        client.until(lambda seen=seen: State.LOST in seen)
        first = seen[: seen.index(State.LOST) + 1]  # A write that stalls opens a second session.
        assert first == [state for state in states if state in first]
        if seen == states:
            break

    assert seen == states
    store.receives_keepalives = True
    client.set("k", "w")
    client.until(lambda: seen[-1] is State.CONNECTED)
    assert store.ops().count("session_open") >= 2


def test_listener_is_notified_when_the_cluster_ends_the_session(connect, store):
    client = connect(session_ttl=0.6)
    seen = listening(client)
    client.set("k", "v")
    client.until(lambda: bool(seen))
    store.expire(*store.sessions)

    client.until(lambda: State.LOST in seen)


def test_failing_listener_does_not_affect_other_listeners(client, caplog):
    def fails(_state: State) -> None:
        raise RuntimeError("failed")

    client.add_listener(fails)
    seen = listening(client)
    client.set("k", "v")
    client.until(lambda: seen == [State.CONNECTED])

    client.until(lambda: "a listener failed" in caplog.text)


def threads() -> set[threading.Thread]:
    """Return the threads. A count would also change when a thread of an earlier test ends."""
    return set(threading.enumerate())


def test_the_thread_that_keeps_a_session_ends_with_the_client(store):
    before = threads()
    with serving(store) as nodes:
        store.receives_keepalives = False
        running = threads()
        with connected("sync", *nodes, session_ttl=600) as client:
            client.set("k", "v")
            assert len(threads() - running) == 2
            client.inner._session.renewed_ms -= 250_000  # so that it waits for a renewal
            client.inner._keepalive.worker.wake()
            client.until(lambda: "session_keepalive" in store.ops())
        assert threads() <= running
    assert threads() <= before


def test_dropped_client_stops_its_threads(store):
    with serving(store) as nodes:
        running = threads()
        with connected("sync", *nodes) as client:
            client.set("k", "v")
            assert len(threads() - running) == 2
            with pytest.warns(ResourceWarning):
                client.inner._dropped()
            client.until(lambda: threads() <= running)
