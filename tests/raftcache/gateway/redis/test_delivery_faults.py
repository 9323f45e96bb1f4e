"""Messages and popped elements are delivered once, even if requests fail or are delayed."""

from raftcache.operations import HELD_PREFIX
from raftcache.store.collections.actions import Push
from tests.support.redis_cluster import JOBS, is_write, operations_in, read, run, send
from tests.support.redis_gateway import command
from tests.support.waiting import wait_until


def is_poll(request):
    return request["op"] == "watch" and "from_rev" in request


def is_requeue(request):
    return any(operation.get("give_back") for operation in operations_in(request))


def await_no_held_elements(cluster):
    wait_until(lambda: not any(key.startswith(HELD_PREFIX) for key in cluster.store.values))


def test_a_message_in_the_replies_to_two_polls_is_delivered_once(cluster):
    early, late = cluster.connect(), cluster.connect()
    cluster.delay(is_poll)
    early.ask("SUBSCRIBE", "news")
    cluster.wire.ask("PUBLISH", "news", 1)
    send(late, "SUBSCRIBE news")  # The gateway catches up with a second poll, which does not wait.
    wait_until(lambda: len({bool(request["wait_ms"]) for _, request in cluster.node.lost}) == 2)

    cluster.recover()
    assert b"subscribe" in late.read()
    cluster.wire.ask("PUBLISH", "news", 2)

    assert read(early, 2) == [command("message", "news", number) for number in (1, 2)]
    assert late.read() == command("message", "news", 2)


def test_a_new_subscriber_gets_no_earlier_message_from_a_late_poll(cluster):
    early, late = cluster.connect(), cluster.connect()
    cluster.delay(lambda request: is_poll(request) and request["wait_ms"])
    early.ask("SUBSCRIBE", "news")
    cluster.wire.ask("PUBLISH", "news", 1)
    late.ask("SUBSCRIBE", "news")

    cluster.recover()
    cluster.wire.ask("PUBLISH", "news", 2)

    assert late.read() == command("message", "news", 2)


def test_a_subscriber_gets_all_messages_of_a_commit_after_an_outage(cluster):
    subscriber = cluster.connect()
    cluster.refuse(is_poll, "no_leader")
    subscriber.ask("SUBSCRIBE", "news")
    run(cluster.wire, "MULTI; PUBLISH news 1; PUBLISH news 2; EXEC; PUBLISH news 3")
    cluster.pass_deadlines(2)

    cluster.recover()

    for number in (1, 2, 3):
        assert subscriber.read() == command("message", "news", number)


def test_a_subscriber_that_has_missed_a_message_is_disconnected(cluster):
    subscriber = cluster.connect()
    cluster.delay(is_poll)
    subscriber.ask("SUBSCRIBE", "news")
    cluster.wire.ask("PUBLISH", "news", 1)
    cluster.store.compact()

    cluster.recover()
    wait_until(lambda: cluster.wire.ask("PUBSUB", "CHANNELS") == command())
    send(subscriber, "PING")

    assert subscriber.is_closed()


def test_a_waiter_gets_an_element_whose_push_is_no_longer_in_the_history(cluster):
    cluster.delay(is_poll)
    send(cluster.wire, "BLPOP a 0")
    cluster.await_delayed()
    # After this pop, the gateway has found both keys empty.
    cluster.connect().ask("BLPOP", "other", 0.001)
    cluster.store.ask("collection", key=b"redis/0/a", type="list", action=Push([b"1"]))
    cluster.store.compact()

    cluster.recover()

    assert cluster.wire.read() == command("a", 1)


def test_a_delivered_element_does_not_return_when_the_gateway_stops(cluster):
    assert run(cluster.wire, "RPUSH a 1; BLPOP a 0")[1] == command("a", 1)
    cluster.wire.close()

    cluster.gateway.stop()
    cluster.store.expire(*cluster.store.sessions)

    assert cluster.names == []


def test_the_gateway_logs_a_lost_session_but_not_the_session_that_it_closes(cluster, caplog):
    cluster.store.expire(*cluster.store.sessions)

    cluster.wire.ask("SET", "a", 1)
    wait_until(lambda: "has lost its session" in caplog.text)
    assert cluster.wire.ask("INCR", "b") == b":1\r\n"
    cluster.gateway.stop()

    assert caplog.text.count("has lost its session") == 1


def test_the_gateway_warns_if_it_stops_before_it_can_acknowledge_a_pop(cluster, caplog):
    def is_acknowledgement(request):
        return any(operation["op"] == "delete" for operation in operations_in(request))

    cluster.refuse(is_acknowledgement, "no_space")
    assert run(cluster.wire, "RPUSH a 1; BLPOP a 0")[1] == command("a", 1)
    cluster.gateway._gateway._redis._state.backend.seconds = 0.05

    cluster.gateway.stop()

    assert "stops with unacknowledged pops" in caplog.text


def test_elements_return_in_their_order_although_the_first_requeue_fails(cluster):
    cluster.wire.ask("RPUSH", "a", 1, 2, 3)
    cluster.refuse(is_requeue, "no_space")
    for count in (1, 2):
        cluster.delay(lambda request: is_write(request) and not is_requeue(request))
        with cluster.connect() as leaving:
            send(leaving, "BLPOP a 0")
            wait_until(lambda count=count: sum(not is_requeue(w) for w in cluster.writes) > count)
        cluster.node.deliver_late()
    wait_until(lambda: is_requeue(last := cluster.writes[-1]) and len(operations_in(last)) == 2)

    cluster.recover()
    await_no_held_elements(cluster)

    assert cluster.wire.ask("LRANGE", "a", 0, -1) == command(1, 2, 3)


def test_the_element_of_a_pop_whose_reply_is_lost_is_requeued(cluster):
    cluster.wire.ask("RPUSH", "a", 1, 2)
    with cluster.losing_majority_after_a_write():
        send(cluster.wire, "BLPOP a 0")
    cluster.pass_deadlines()
    assert cluster.wire.read().startswith(b"-UNCERTAIN")

    cluster.recover()
    await_no_held_elements(cluster)

    assert cluster.wire.ask("LRANGE", "a", 0, -1) == command(1, 2)


def test_a_worker_gets_its_job_although_the_session_of_its_first_pop_has_ended(cluster):
    worker = cluster.connect(JOBS)
    worker.ask("RPUSH", "a", 1, 2)
    with cluster.losing_majority_after_a_write():
        send(worker, "BLPOP a 0")
    cluster.store.expire(*cluster.store.sessions)

    cluster.recover()

    assert worker.read() == command("a", 1)
    await_no_held_elements(cluster)
    assert worker.ask("LRANGE", "a", 0, -1) == command(2)


def test_a_pop_prefers_an_earlier_key_that_was_created_after_the_keys_were_read(cluster):
    cluster.wire.ask("RPUSH", "low", 1)
    push = {"op": "collection", "key": b"redis/0/high", "type": "list", "action": Push([b"2"])}
    cluster.before(is_write, push, once=True)

    assert cluster.wire.ask("BLPOP", "high", "low", 0) == command("high", 2)
