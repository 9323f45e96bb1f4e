"""What `inspect` finds out about hot keys, slow requests and clients."""

import json
from types import SimpleNamespace

import msgspec
import pytest

from raftcache.common.formats.inspect_replies import SLOW_MS, KeyCount, QueueName
from raftcache.common.formats.job_keys import COUNTER, DATA, JOBS, encode_state, job_key
from raftcache.monitoring.inspection import topics
from raftcache.monitoring.inspection.topics import Place
from raftcache.node.messages import request_log
from raftcache.node.messages.outbox import Outbox
from raftcache.node.messages.pending import ClientOrigin, PeerOrigin, Pending
from raftcache.node.messages.replies import ReplySender
from raftcache.node.monitoring.histograms import NodeMetrics
from raftcache.protocol.replies import ReplyHeader
from raftcache.protocol.requests import decode_request
from raftcache.settings import Limits
from raftcache.store.collections.outcome import Outcome
from raftcache.store.model.results import BatchResult, CollectionResult, GetResult
from tests.raftcache.store import elements
from tests.support.simulated_nodes import ready

from .simulated import collect, store

GET, SET = {"op": "get", "key": b"r"}, {"op": "set", "key": b"w", "value": b"1"}
FAILS = {"key": b"c", "field": "exists", "cmp": "=", "to": True}
CLIENT = ClientOrigin(0, [b"\0client", b""])


@pytest.mark.parametrize("at_leader", [True, False])
@pytest.mark.parametrize(
    ("request_", "read", "written"),
    [
        (GET, {b"r": 1}, {}),
        ({**GET, "read": "local"}, {b"r": 1}, {}),
        (SET, {}, {b"w": 1}),
        ({"op": "batch", "ops": [GET, GET, SET, {"op": "?"}]}, {b"r": 2}, {b"w": 1}),
        ({"op": "txn", "then": [SET], "else": [GET]}, {}, {b"w": 1}),
        ({"op": "txn", "compare": [FAILS], "then": [SET], "else": [GET]}, {b"r": 1, b"c": 1}, {}),
        ({"op": "group", "do": [{"op": "group", "do": [SET, GET]}]}, {b"r": 1}, {b"w": 1}),
        ({"op": "group", "compare": [FAILS], "do": [SET]}, {b"c": 1}, {}),
        ({"op": "copy", "key": b"r", "target": b"w"}, {b"r": 1}, {b"w": 1}),
        ({"op": "range", "prefix": b""}, {}, {}),
    ],
)
def test_each_use_of_a_key_counts_once(at_leader, request_, read, written):
    cluster, leader, (follower, _) = ready()

    def use():
        assert cluster.ask(leader if at_leader else follower, **request_)["ok"]

    use()
    report = collect(cluster, topics.hot(), during_pause=use)

    assert {one.key: one.count for one in report.most_read} == read
    assert {one.key: one.count for one in report.most_written} == written
    assert (report.reads, report.writes) == (sum(read.values()), sum(written.values()))


@pytest.mark.parametrize(
    ("request_", "read", "written"),
    [
        (elements.read(b"jobs"), {b"jobs": 1}, {}),
        (elements.push(b"jobs", b"1"), {}, {b"jobs": 1}),
        (elements.pop(b"empty", others=[b"jobs"]), {}, {b"jobs": 1}),
        (elements.pop(b"empty", others=[b"missing"]), {}, {b"empty": 1}),
        (elements.pop(b"jobs", target=b"done", left=True), {}, {b"jobs": 1, b"done": 1}),
        (
            {"op": "group", "do": [elements.read(b"a"), elements.pop(b"jobs")]},
            {b"a": 1},
            {b"jobs": 1},
        ),
    ],
)
def test_each_use_of_a_collection_counts_once(request_, read, written):
    cluster, leader, _ = ready()
    assert cluster.ask(leader, **elements.push(b"jobs", b"1", b"2"))["ok"]

    report = collect(cluster, topics.hot(), during_pause=lambda: cluster.ask(leader, **request_))

    assert {used.key: used.count for used in report.most_read} == read
    assert {used.key: used.count for used in report.most_written} == written


def test_the_keys_of_a_queue_are_one_hot_key(monkeypatch):
    monkeypatch.setattr(request_log, "KEPT_KEYS", 2)
    cluster, leader, _ = ready()
    session = cluster.ask(leader, "session_open", ttl_ms=60_000)["session"]
    prefix = b"shop:queue//a%2Fb/"
    keys = [job_key(prefix, folder, job) for folder in (DATA, JOBS) for job in range(1, 6)]

    def use():
        store(cluster, leader, dict.fromkeys([*keys, prefix + COUNTER], encode_state(0, 0)))
        store(cluster, leader, {b"queue/mail/notes": b""})
        claim = {"prefix": prefix, "token": b"t", "max_attempts": 1, "session": session, "seq": 1}
        assert cluster.ask(leader, "claim_job", **claim)["ok"]

    assert collect(cluster, topics.hot(), during_pause=use).most_written == [
        KeyCount(prefix, 12, QueueName(b"a/b", b"shop:")),
        KeyCount(b"queue/mail/notes", 1),
    ]


def test_a_hot_key_stands_out_among_more_keys_than_a_sample_keeps(monkeypatch):
    monkeypatch.setattr(request_log, "COUNTED_KEYS_MAX", 20)
    monkeypatch.setattr(request_log, "KEPT_KEYS", 5)
    cluster, leader, (busy, down) = ready()
    cluster.kill(down)

    def use():
        for turn in range(10):
            store(cluster, leader, {b"%d/%d" % (turn, n): b"" for n in range(9)} | {b"hot": b""})

    report = collect(cluster, topics.hot(limit=1), during_pause=use, refusing=[busy])

    assert (report.most_written, report.writes) == ([KeyCount(b"hot", 10)], 100)
    assert report.unknown == {busy: "has refused: busy", down: "does not answer"}


@pytest.fixture
def node():
    """The replies of a node whose clock the test sets."""
    node = SimpleNamespace(now_ms=1_000)
    metrics = NodeMetrics(lambda: (node.now_ms + 0.5) / 1_000)
    node.replies = ReplySender(
        ReplyHeader("n1", 1, None, 0), Outbox("c", "n1#1", lambda: 0), metrics
    )
    node.log = node.replies.log

    def answer(fields, took_ms, result=None, origin=CLIENT):
        frame = msgspec.msgpack.encode(fields)
        request = decode_request(frame, Limits())
        pending = Pending(origin, request, frame, node.now_ms - took_ms + request.timeout_ms)
        node.replies.result(pending, result or GetResult())
        return pending

    def slow():
        node.replies.take()
        return node.log.slow_requests(node.now_ms)

    node.answer, node.slow = answer, slow
    return node


def test_a_request_is_slow_from_the_threshold_on_and_has_the_name_of_its_connection(node):
    node.log.name_client(node.answer(GET, SLOW_MS - 1), "web:7")
    node.answer({"op": "watch", "key": b"k"}, 1_000)
    node.answer(SET, 1_000, origin=PeerOrigin("n2#1", 1))
    assert node.slow() == []

    node.answer(GET, SLOW_MS)
    node.replies.take()
    node.now_ms += 300
    node.answer(GET, 50, origin=ClientOrigin(0, [b"\0other", b""]))

    assert [(one.unix_ms, one.duration_ms, one.op, one.key, one.client) for one in node.slow()] == [
        (-300, SLOW_MS, "get", b"r", "web:7"),
        (0, 50, "get", b"r", None),
    ]


def test_a_client_that_has_not_waited_for_the_reply_is_named(node, monkeypatch):
    monkeypatch.setattr(request_log, "ENDED_NAMES_MAX", 1)
    other = ClientOrigin(0, [b"\0other", b""])
    for origin in (other, CLIENT):
        node.log.name_client(node.answer(GET, 0, origin=origin), "web:7")
        node.log.forget_client(0, origin.envelope[0])

    node.answer(GET, 50)
    node.answer(SET, 50, origin=other)

    assert {one.op: one.client for one in node.slow()} == {"get": "web:7", "set": None}


def test_small_requests_that_waited_do_not_hide_the_large_one(node):
    node.answer(SET, 40)
    node.answer({**SET, "key": b"large", "value": bytes(100_000)}, 30)
    for _ in range(100):
        node.answer(SET, 20)
        node.replies.take()

    keys = [one.key for one in node.slow()]
    assert sorted(keys) == [b"large", *[b"w"] * request_log.SLOW_OF_KIND]


@pytest.mark.parametrize(
    ("fields", "result", "shown"),
    [
        ({"op": "range", "prefix": b"p/", "reverse": True}, None, ("range", b"p/", None, 1)),
        ({"op": "session_open", "ttl_ms": 5}, None, ("session_open", None, None, 1)),
        ({**SET, "session": 1, "seq": 1}, None, ("set", b"w", None, 1)),
        ({"op": "txn"}, None, ("txn", None, "txn", 0)),
        (
            {"op": "group", "do": [GET, {**SET, "value": bytes(9_000), "ttl_ms": 5}]},
            None,
            ("set", b"w", "group", 2),
        ),
        (
            {"op": "batch", "ops": [GET, {**GET, "key": b"large"}]},
            BatchResult([GetResult(), GetResult(True, bytes(9_000))]),
            ("get", b"large", "batch", 2),
        ),
        (elements.push(b"jobs", b"1"), None, ("collection", b"jobs", None, 1)),
        (
            {"op": "group", "do": [GET, elements.push(b"jobs", bytes(9_000))]},
            None,
            ("collection", b"jobs", "group", 2),
        ),
        (
            {"op": "batch", "ops": [GET, elements.read(b"jobs")]},
            BatchResult([GetResult(), CollectionResult(Outcome(members=[bytes(9_000)]))]),
            ("collection_read", b"jobs", "batch", 2),
        ),
        (
            elements.pop(b"empty", others=[b"jobs"]),
            CollectionResult(Outcome(members=[b"1"]), position=1),
            ("collection", b"jobs", None, 1),
        ),
    ],
)
def test_a_slow_request_is_shown_by_its_largest_operation(node, fields, result, shown):
    node.answer(fields, 20, result)

    assert [(one.op, one.key, one.within, one.operations) for one in node.slow()] == [shown]


def test_samples_overlap_end_by_themselves_and_are_limited(node):
    node.log.start_sample(0, node.now_ms + 500)
    for number in range(1, request_log.SAMPLES_MAX + 1):
        node.log.start_sample(number, node.now_ms + 100)
    for _ in range(5):
        node.answer(GET, 0)
        node.replies.take()
        node.now_ms += 200

    assert (node.log.sample(0).reads, node.log.sample(1), node.log.sample(2).reads) == (3, None, 1)
    assert not node.log.is_sampling


def test_sessions_have_their_locks_and_bound_keys():
    cluster, leader, _ = ready()
    old = cluster.ask(leader, "session_open", ttl_ms=9_000)["session"]
    new = cluster.ask(leader, "session_open", ttl_ms=9_000, client="web:7")["session"]
    bound = {b"here/%02d" % number: b"" for number in range(20)}
    store(cluster, leader, bound | {b"app:lock/x/f-1": b""}, bind=True, session=new)
    store(cluster, leader, {b"app:lock/x/a-1": b""}, bind=True, session=old)

    waiter, holder = collect(cluster, topics.clients()).sessions

    assert (waiter.client, waiter.age_ms) == (None, None)
    assert waiter.locks == [Place("lock", b"x", b"app:", 2)]
    assert (holder.client, holder.locks[0].position, holder.bound_count) == ("web:7", 1, 21)
    assert holder.bound_keys == list(bound)[:10]


@pytest.mark.parametrize("name", ["", "x" * 81, "a\n", "\x1b[2J", "ü"])
def test_the_name_of_a_client_is_short_printable_text(name):
    cluster, leader, _ = ready()

    for op, fields in (("session_open", {"ttl_ms": 5}), ("members", {})):
        assert "printable ASCII" in cluster.ask(leader, op, client=name, **fields)["message"]


def test_keys_are_text_or_base64_in_json_and_stay_out_of_the_status():
    cluster, leader, _ = ready()
    cluster.ask(leader, "inspect", topic="hot", sample_ms=1_000)
    store(cluster, leader, {b"secret/\xff": b""})

    def ask(**fields):
        request = decode_request(json.dumps({"op": "inspect", **fields}).encode(), Limits())
        server = cluster.process(leader).server
        server.operations.answer(Pending(CLIENT, request, b"", 0))
        return json.loads(server.replies.take()[-1][2])

    page, key = ask(topic="memory", prefix="sec"), {"b64": "c2VjcmV0L/8="}
    assert (page["direct"]["prefix"], page["folders"][0]["prefix"]) == ("sec", "secret/")
    assert page["largest"][0]["key"] == ask(topic="hot")["most_written"][0]["key"] == key
    assert ask(topic="hot", sample=5)["error"] == "conflict"
    assert b"secret" not in msgspec.msgpack.encode(cluster.ask(leader, "status"))
