"""Writes that are done once, by both clients, over real sockets."""

import threading
from typing import Any

import pytest

from raftcache.client import (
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
from raftcache.client.requests import sessions
from tests.support.clients import BOTH_CLIENTS, Face, connected, playing
from tests.support.fake_node import FakeNode, Fields, Request, refusal
from tests.support.fake_store import FakeStore


@pytest.fixture
def store() -> FakeStore:
    return FakeStore()


def dies_of(op: str) -> Any:
    """Let the first node that has done this die before it answers."""
    struck: list[FakeNode] = []

    def trouble(node: FakeNode, request: Request) -> bool:
        if request["op"] != op or struck:
            return False
        struck.append(node)
        node.die()
        return True

    return trouble


@BOTH_CLIENTS
def test_the_first_write_opens_a_session_and_the_end_closes_it(kind: str, store: FakeStore) -> None:
    with playing(store) as nodes, connected(kind, *nodes) as client:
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
    assert store.sessions == {}


@BOTH_CLIENTS
def test_a_client_leaves_a_session_that_another_one_uses(kind: str, store: FakeStore) -> None:
    """After `up --wipe`, the id of an old session may be that of a new client."""

    def other_has_acknowledged_more(request: Request) -> Fields | None:
        if request.get("session") != first or request["op"] == "session_keepalive":
            return None
        stale = refusal("stale_seq", "unknown")
        return {"results": [stale for _ in request["ops"]]} if "ops" in request else stale

    with playing(store) as nodes, connected(kind, *nodes) as client:
        assert client.incr("n") == 1
        [first] = store.sessions
        store.refuse = other_has_acknowledged_more

        assert client.incr("n") == 2
        assert client.batch([Get("n"), Incr("n"), Incr("n"), Get("n")])[1:3] == [3, 4]
        store.refuse = lambda _request: None


@BOTH_CLIENTS
@pytest.mark.parametrize("code", ["stale_seq", "session_expired"])
def test_a_batch_is_repeated_in_a_session_of_its_own(
    kind: str, code: str, store: FakeStore
) -> None:
    def refuse(request: Request) -> Fields | None:
        if request.get("session") != first or "ops" not in request:
            return None
        found = {"ok": True, "found": False}
        refused = refusal(code, "unknown")
        return {"results": [refused if "seq" in op else found for op in request["ops"]]}

    with playing(store) as nodes, connected(kind, *nodes) as client:
        client.set("k", "v")
        [first] = store.sessions
        store.refuse = refuse

        assert client.batch([Incr("n"), Get("k"), Incr("n")])[::2] == [1, 2]


@BOTH_CLIENTS
def test_write_with_a_lost_reply_is_retried_and_applied_once(kind: str, store: FakeStore) -> None:
    """The node died after it had counted: the other one gives the first answer."""
    store.trouble = dies_of("incr")
    with playing(store, 2) as nodes, connected(kind, *nodes) as client:
        assert client.incr("n") == 1
        assert client.incr("n") == 2

    first, second, _ = [request for request in store.requests if request["op"] == "incr"]
    assert (first["seq"], first["session"]) == (second["seq"], second["session"])


@BOTH_CLIENTS
def test_write_to_a_silent_node_is_retried_elsewhere_and_applied_once(
    kind: str, store: FakeStore
) -> None:
    """A leader that is paused: the deadline, a minute away, plays no part."""
    paused: list[FakeNode] = []

    def trouble(node: FakeNode, request: Request) -> bool:
        if request["op"] == "incr" and not paused:
            paused.append(node)
        return node in paused

    store.trouble = trouble
    with playing(store, 2) as nodes, connected(kind, *nodes, timeout=60) as client:
        assert client.incr("n") == 1


@BOTH_CLIENTS
def test_an_answer_that_comes_after_another_node_was_asked_is_taken(
    kind: str, store: FakeStore
) -> None:
    """Slow is not dead: nothing that was answered is thrown away."""
    other_was_asked = threading.Event()

    def slow(node: FakeNode, request: Request) -> Fields | None:
        if request["op"] != "incr":
            return store.script(node, request)
        other_was_asked.wait(60)
        return {"value": 41}

    def silent(node: FakeNode, request: Request) -> Fields | None:
        if request["op"] != "incr":
            return store.script(node, request)
        other_was_asked.set()
        return None

    with (
        FakeNode(slow) as first,
        FakeNode(silent) as second,
        connected(kind, first, second, timeout=60) as client,
    ):
        assert client.incr("n") == 41


@BOTH_CLIENTS
def test_expired_session_is_replaced_transparently(kind: str, store: FakeStore) -> None:
    """The write was refused and never sent before: it certainly was not done."""
    with playing(store) as nodes, connected(kind, *nodes) as client:
        client.incr("n")
        store.sessions.clear()

        assert client.incr("n") == 2
        assert client.state is State.CONNECTED
    assert store.ops().count("session_open") == 2


@BOTH_CLIENTS
def test_a_write_in_doubt_when_its_session_ended_is_unknown(kind: str, store: FakeStore) -> None:
    dies = dies_of("incr")

    def dies_and_takes_the_session_along(node: FakeNode, request: Request) -> bool:
        if not dies(node, request):
            return False
        store.sessions.clear()
        return True

    store.trouble = dies_and_takes_the_session_along
    with playing(store, 2) as nodes, connected(kind, *nodes) as client:
        with pytest.raises(SessionExpired):
            client.incr("n")

        assert client.incr("n") == 2, "the client itself goes on, in another session"


@BOTH_CLIENTS
def test_dropped_reply_raises_an_error_with_applied_yes(kind: str, store: FakeStore) -> None:
    store.refuse = lambda request: {"reply_dropped": True} if request["op"] == "set" else None
    with (
        playing(store) as nodes,
        connected(kind, *nodes) as client,
        pytest.raises(OutcomeUnknown, match="took effect") as caught,
    ):
        client.set("k", "v")

    assert caught.value.applied == "yes"


@BOTH_CLIENTS
def test_writes_are_not_retried_if_the_cluster_lacks_sessions(kind: str, store: FakeStore) -> None:
    """While it is upgraded. Nothing is done twice then either, but a doubt stays one."""
    store.refuse = lambda r: refusal("unsupported") if r["op"] == "session_open" else None
    with playing(store, 2) as nodes, connected(kind, *nodes) as client:
        assert client.incr("n") == 1
        assert "seq" not in store.requests[-1]
        with pytest.raises(Unsupported, match="upgraded"):
            client.session()

        store.trouble = dies_of("incr")
        with pytest.raises(OutcomeUnknown):
            client.incr("n")
    assert store.ops().count("incr") == 2


@BOTH_CLIENTS
def test_first_write_waits_until_a_new_cluster_supports_sessions(kind, store, monkeypatch):
    """Its leader refuses them until it has heard from every member."""
    monkeypatch.setattr(sessions, "NEW_CLUSTER_MS", 60_000)
    refusals = [refusal("unsupported")] * 3
    store.refuse = lambda r: refusals.pop() if r["op"] == "session_open" and refusals else None
    with playing(store) as nodes, connected(kind, *nodes, timeout=120) as client:
        client.incr("n")

        assert store.ops() == ["session_open"] * 4 + ["incr"]
        assert store.requests[-1]["seq"] == 1


@BOTH_CLIENTS
def test_writes_use_a_session_once_the_cluster_supports_it(kind, store, monkeypatch):
    monkeypatch.setattr(sessions, "NEW_CLUSTER_MS", 0)
    store.refuse = lambda r: refusal("unsupported") if r["op"] == "session_open" else None
    with playing(store) as nodes, connected(kind, *nodes, timeout=60) as client:
        client.incr("n")
        assert client.state is None

        store.refuse = lambda _request: None
        client.until(lambda: client.incr("n") and client.state is State.CONNECTED)
        assert store.requests[-1]["seq"] == 1


@pytest.mark.parametrize(("deadline_ms", "waited_ms"), [(60_000, 2_000), (1_000, 500), (0, 0)])
def test_wait_for_sessions_happens_once_and_leaves_half_of_the_timeout(deadline_ms, waited_ms):
    backoff, now_ms = sessions.OpenBackoff(), 0
    while pause_ms := backoff.on_refusal(now_ms, deadline_ms):
        now_ms += pause_ms

    assert now_ms == waited_ms
    assert backoff.retry_at_ms == now_ms + sessions.RETRY_UNSUPPORTED_MS
    assert backoff.on_refusal(backoff.retry_at_ms, 120_000) == 0


@BOTH_CLIENTS
def test_write_is_not_sent_if_its_session_cannot_be_opened(kind: str, store: FakeStore) -> None:
    store.trouble = lambda _node, request: request["op"] == "session_open"  # silence
    with playing(store) as nodes, connected(kind, *nodes) as client:
        client.get("k")
        with pytest.raises(Unreachable, match="nothing was written"):
            client.incr("n", timeout=0.5)
        store.trouble = lambda _node, _request: False
    assert "incr" not in store.ops()


@BOTH_CLIENTS
def test_no_session_is_opened_if_exactly_once_is_off(kind: str, store: FakeStore) -> None:
    with playing(store) as nodes, connected(kind, *nodes, exactly_once=False) as client:
        client.set("k", "v")
        with pytest.raises(Unsupported, match="exactly_once=False"):
            client.session()

    assert store.ops() == ["set"]


@BOTH_CLIENTS
def test_only_writes_in_a_batch_get_sequence_numbers(kind: str, store: FakeStore) -> None:
    store.trouble = dies_of("batch")
    with playing(store, 2) as nodes, connected(kind, *nodes) as client:
        outcomes = client.batch([Incr("n"), Get("n"), Set("k", "v", if_mod_rev=5), Incr("n")])

    assert (outcomes[0], outcomes[3]) == (1, 2)
    assert isinstance(outcomes[2], Conflict)
    assert store.values[b"n"] == b"2"
    batches = [request for request in store.requests if request["op"] == "batch"]
    assert [op.get("seq") for op in batches[1]["ops"]] == [1, None, 2, 3]


@BOTH_CLIENTS
def test_a_pipeline_has_its_results_at_its_end(kind: str, store: FakeStore) -> None:
    with playing(store) as nodes, connected(kind, *nodes) as client:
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


@BOTH_CLIENTS
def test_a_pipeline_of_any_size_goes_in_batches(kind: str, store: FakeStore) -> None:
    with playing(store) as nodes, connected(kind, *nodes) as client:
        with pytest.raises(TooLarge, match="pipeline"):
            client.batch([Incr("n")] * 1_001)
        pipe = client.pipeline()
        counts = [pipe.incr("n") for _ in range(2_500)]
        client.run(pipe.send())

    assert [count.result() for count in counts] == list(range(1, 2_501))
    assert [len(r["ops"]) for r in store.requests if "ops" in r] == [1_000, 1_000, 500]


@BOTH_CLIENTS
def test_cas_returns_the_revision_or_none_on_conflict(kind: str, store: FakeStore) -> None:
    with playing(store) as nodes, connected(kind, *nodes) as client:
        assert client.cas("k", "v", if_mod_rev=0) == 1
        assert client.cas("k", "w", if_mod_rev=0) is None
        with pytest.raises(ValueError, match="cas needs"):
            client.cas("k", "w")


@BOTH_CLIENTS
def test_a_transaction_is_one_write_with_one_number(kind: str, store: FakeStore) -> None:
    done = {"succeeded": False, "results": [{"ok": True, "found": False}]}
    store.refuse = lambda request: done if request["op"] == "txn" else None
    with playing(store) as nodes, connected(kind, *nodes) as client:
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
        "session": 7,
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


def listening(client: Face) -> list[State]:
    told: list[State] = []
    client.add_listener(told.append)
    return told


@BOTH_CLIENTS
def test_a_session_is_kept_alive(kind: str, store: FakeStore) -> None:
    with playing(store) as nodes, connected(kind, *nodes, session_ttl=0.9) as client:
        while store.ops().count("session_keepalive") < 3:
            client.set("k", "v")  # on a host that stands still for long it may be a new one
            client.wait(0.05)


@BOTH_CLIENTS
def test_unanswered_keepalives_suspend_then_lose_the_session(kind: str, store: FakeStore) -> None:
    store.keepalives_answered = False
    with playing(store) as nodes, connected(kind, *nodes, session_ttl=0.6) as client:
        told = listening(client)
        client.set("k", "v")
        client.until(lambda: State.LOST in told)

        # A host that stands still for long sees the first ones pass.
        assert told == [State.CONNECTED, State.SUSPENDED, State.LOST][-len(told) :]
        store.keepalives_answered = True
        client.set("k", "w")
        client.until(lambda: told[-1] is State.CONNECTED)
    assert store.ops().count("session_open") >= 2


@BOTH_CLIENTS
def test_listener_is_notified_when_the_cluster_ends_the_session(
    kind: str, store: FakeStore
) -> None:
    with playing(store) as nodes, connected(kind, *nodes, session_ttl=1.5) as client:
        told = listening(client)
        client.set("k", "v")
        client.until(lambda: bool(told))
        with store.lock:
            store.sessions.clear()

        client.until(lambda: State.LOST in told)


@BOTH_CLIENTS
def test_failing_listener_does_not_affect_other_listeners(
    kind: str, store: FakeStore, caplog: pytest.LogCaptureFixture
) -> None:
    def fails(_state: State) -> None:
        raise RuntimeError("of its own making")

    with playing(store) as nodes, connected(kind, *nodes) as client:
        client.add_listener(fails)
        told = listening(client)
        client.set("k", "v")
        client.until(lambda: told == [State.CONNECTED])

        client.until(lambda: "a listener failed" in caplog.text)


def test_the_thread_that_keeps_a_session_ends_with_the_client(store: FakeStore) -> None:
    before = threading.active_count()
    with playing(store) as nodes:
        store.keepalives_answered = False
        running = threading.active_count()
        with connected("sync", *nodes, session_ttl=600) as client:
            client.set("k", "v")
            assert threading.active_count() == running + 2
            client.inner._session.renewed_ms -= 250_000  # so that it waits for a renewal
            client.inner._keepalive.check()
            client.until(lambda: "session_keepalive" in store.ops())
        assert threading.active_count() == running
    assert threading.active_count() == before


def test_dropped_client_stops_its_threads(store: FakeStore) -> None:
    """Whoever forgets to close must not keep a session alive for ever."""
    with playing(store) as nodes:
        running = threading.active_count()
        with connected("sync", *nodes) as client:
            client.set("k", "v")
            assert threading.active_count() == running + 2
            with pytest.warns(ResourceWarning):
                client.inner._dropped()
            client.until(lambda: threading.active_count() == running)
