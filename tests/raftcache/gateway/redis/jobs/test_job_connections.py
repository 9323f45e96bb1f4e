"""A connection that has shown a job library is served as in a job database, in any database."""

import pytest

from raftcache.gateway.redis.blocking import unacknowledged
from raftcache.job_systems.commands import PAYLOAD_END_BYTES, is_job, shows_library
from raftcache.operations import HELD_PREFIX
from tests.support.fake_node import refusal
from tests.support.redis_cluster import JOBS, OK, has_reply, is_write, read, run, send
from tests.support.redis_gateway import command
from tests.support.waiting import wait_until

CELERY = '{"body":"e30=","properties":{"delivery_tag":"1"}}'
SIDEKIQ = '{"class":"Mail","args":[],"jid":"1"}'
UUID = "0f8fad5b-d9cb-469f-a165-70867728950e"
FAILURES = (b"-UNAVAILABLE", b"-UNCERTAIN")
PONG = b"+PONG\r\n"

OF_LIBRARIES = [
    f"LPUSH mails {CELERY}",
    "BRPOP celery 1",
    "BRPOP mails mails\x06\x163 mails\x06\x169 1",
    "LLEN mails\x06\x163",
    "SMEMBERS shop_kombu.binding.celery",
    f"GET shop_celery-task-meta-{UUID}",
    f"SUBSCRIBE celery-task-meta-{UUID}",
    "SET unacked_mutex 1 NX",
    "ZADD unacked_index 1 tag",
    "WATCH unacked",
    "PUBLISH /0.celeryev/worker.heartbeat {}",
    "HSET rq:job:1 status queued",
    "SADD rq:queues rq:queue:default",
    "BLMOVE rq:queue:a rq:queue:a:intermediate LEFT RIGHT 405",
    "SADD shop:queues shop:queue:default",
    "EVALSHA 0 1 shop fetch 1799189852000 default",
    "LPUSH dramatiq-results:1 result",
    "BRPOP huey.redis.shop 1",
    "HGET huey.results.shop r:1",
    "EVALSHA 0 1 huey.schedule.shop 1",
    "EVALSHA 0 2 bull:mails:1:lock bull:mails:stalled",
    "EVAL text 2 {shop}:mails:wait {shop}:mails:paused",
    "EVAL text 2 shop:mails:1:lock shop:mails:stalled",
    "EVAL text 1 shop:mails:stalled shop:mails:",
    "EVAL text 3 shop:mails:1 shop:mails:events shop:mails:meta",
    "EVAL text 2 shop:mails:1 shop:mails:1:logs",
    "BZPOPMIN shop:mails:marker 5",
    "HMSET shop:mails:meta opts.maxLenEvents 10000",
    "SADD queues default",
    f"LPUSH shop:queue:default {SIDEKIQ}",
    f"ZADD retry 1 {SIDEKIQ}",
    "BRPOP queue:high queue:default 2",
    "EVALSHA 0 1 schedule 1799189852.25",
    "INCRBY stat:processed 1",
    "INCRBY shop:stat:processed 1",
    "SADD processes host:12:0123456789ab",
]
OF_OTHER_PROGRAMS = [
    "DBSIZE",
    "GET celery",
    "GET unacked",
    "GET rq:user:1",
    "GET page:rq:job:1",
    "GET pitbull:1:meta",
    "GET :1:huey.redis.shop",
    f"SET page {CELERY}",
    f"HSET pages 1 {SIDEKIQ}",
    "BLPOP lock-signal:report 0",
    "BRPOP queue:mails 5",
    "BZPOPMIN tasks 5",
    "LPUSH queue:mails text",
    "ZADD schedule 1 news",
    "EVALSHA 0 1 report:lock token",
    "EVALSHA 0 2 user:1:lock user:1:signal",
    "EVALSHA 0 2 report:lock report:wait",
    "EVALSHA 0 2 report:lock report:meta",
    "EVALSHA 0 1 user:1:logs",
    "GET user:1:stat:processed",
    "INCRBY login:stat:failed 1",
    "INCRBY mailstat:processed 1",
    "EVALSHA 0 0",
    "EVALSHA 0 1 LIMITS:LIMITER/ip 60 1",
]
JOBS_OF_LIBRARIES = [
    ("mails", CELERY),
    ("rq:queue:default", UUID),
    ("shop:queue:default", UUID),
    ("huey.redis.shop", "pickle"),
    ("queue:default", SIDEKIQ),
]
OTHER_ELEMENTS = [
    ("lock-signal:report", "1"),
    ("1.reply.celery.pidbox", CELERY),
    ("huey.notify.shop.1", "1"),
    ("dramatiq-results:1", "result"),
    ("0123456789abcdef0123456789abcdef", "result"),
]


@pytest.mark.parametrize("text", OF_LIBRARIES + OF_OTHER_PROGRAMS)
def test_only_the_commands_of_libraries_show_a_library(text):
    arguments = text.encode().split(b" ")

    assert shows_library(text.split()[0].lower(), arguments) == (text in OF_LIBRARIES)


@pytest.mark.parametrize(("extra_bytes", "is_found"), [(0, True), (1, False)])
def test_the_end_of_a_large_payload_is_searched(extra_bytes, is_found):
    end = b'"jid":"'.ljust(PAYLOAD_END_BYTES + extra_bytes)

    assert is_job(b"queue:default", b" " * 100_000 + end) == is_found


def test_connections_of_libraries_wait_and_the_others_of_their_database_fail(cluster):
    texts = [
        f"LPUSH mails '{CELERY}'",
        f"SADD queues default; LPUSH queue:default '{SIDEKIQ}'",
        "MULTI; INCR count; HSET rq:job:1 status queued; EXEC",
        "HGET huey.results.shop 1",
    ]
    earlier = cluster.connect()
    run(earlier, "EXISTS rq:job:1")
    cluster.lose_majority()
    wires = {text: cluster.connect() for text in texts} | {"INCR other": earlier}
    for text, wire in wires.items():
        send(wire, text)
    for text in ("GET a", "INCR a", "BLPOP lock-signal:a 0"):
        send(cluster.wire, text)
        cluster.pass_deadlines(2)
        assert cluster.wire.read().startswith(FAILURES)

    cluster.recover()

    last_replies = [read(wire, text.count(";") + 1)[-1] for text, wire in wires.items()]
    assert last_replies == [b":1\r\n", b":1\r\n", b"*2\r\n:1\r\n:1\r\n", b"$-1\r\n", b":1\r\n"]


def test_a_command_that_shows_a_library_stays_behind_an_unanswered_command(cluster):
    wire = cluster.connect()
    cluster.delay(is_write)
    send(wire, "RPUSH mails first")
    cluster.await_delayed()
    send(wire, f"RPUSH mails '{CELERY}'; RPUSH mails last; LRANGE mails 0 -1")
    cluster.settle()

    cluster.recover()

    assert read(wire, 4) == [b":1\r\n", b":2\r\n", b":3\r\n", command("first", CELERY, "last")]


def test_reset_forgets_the_library(cluster):
    run(cluster.wire, "EXISTS rq:job:1; RESET")
    cluster.lose_majority()
    send(cluster.wire, "GET a")
    cluster.pass_deadlines(2)

    assert cluster.wire.read().startswith(FAILURES)


@pytest.mark.parametrize("code", ["over_quota", "no_space"])
def test_the_write_of_a_worker_waits_for_space(cluster, code):
    worker = cluster.connect()
    run(worker, "RPOP huey.redis.shop")
    cluster.answer(is_write, refusal(code, "no", has_job_reserve=True))
    send(worker, "HSET huey.results.shop 1 result")
    cluster.await_answered(is_write)
    assert cluster.wire.ask("SET", "page", 1).startswith((b"-OOM", b"-ERR"))
    assert not has_reply(worker)

    cluster.recover()

    assert cluster.advance_until_reply(worker) == b":1\r\n"


@pytest.mark.parametrize(("key", "element"), JOBS_OF_LIBRARIES + OTHER_ELEMENTS)
@pytest.mark.parametrize("has_shown_library", [False, True])
def test_only_the_pops_of_jobs_are_kept(cluster, monkeypatch, key, element, has_shown_library):
    monkeypatch.setattr(unacknowledged, "KEEP_SECONDS", 10_000)
    worker = cluster.connect()
    if has_shown_library:
        run(worker, "EXISTS rq:workers")
    assert cluster.wire.ask("RPUSH", key, element) == b":1\r\n"

    assert worker.ask("BLPOP", "empty", key, 0) == command(key, element)

    for _ in range(3):
        cluster.advance(0.1)
    kept = int((key, element) in JOBS_OF_LIBRARIES)
    wait_until(lambda: sum(name.startswith(HELD_PREFIX) for name in cluster.store.values) == kept)


@pytest.mark.parametrize(("database", "queue"), [(0, "huey.redis.shop"), (JOBS, "jobs")])
def test_the_first_ping_waits_while_the_gateway_serves_a_worker(cluster, database, queue):
    worker = cluster.connect(database)
    run(worker, f"RPOP {queue}")
    cluster.lose_majority()
    cluster.advance(1)
    new = cluster.connect(None)
    send(new, "CLIENT SETNAME shop; PING")
    for text in ("SELECT 0; PING", "GET a; PING", "ROLE"):
        other = cluster.connect(None)
        count = send(other, text)
        cluster.pass_deadlines(2)
        assert read(other, count)[-1].startswith(FAILURES)

    cluster.recover()

    assert read(new, 2) == [OK, PONG]
    cluster.lose_majority()
    send(new, "GET a")
    cluster.pass_deadlines(2)
    assert new.read().startswith(FAILURES)


def test_the_first_ping_fails_beside_producers_and_after_the_last_worker(cluster):
    run(cluster.connect(), f"LPUSH mails '{CELERY}'")
    worker = cluster.connect()
    run(worker, "RPOP huey.redis.shop")
    worker.close()
    cluster.settle()
    cluster.lose_majority()
    cluster.advance(1)
    new = cluster.connect(None)
    send(new, "PING")
    cluster.pass_deadlines(2)

    assert new.read().startswith(FAILURES)
