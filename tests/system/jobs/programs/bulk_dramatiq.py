from unittest.mock import patch
from uuid import uuid4

import dramatiq
from dramatiq.brokers.redis import MAINTENANCE_SCALE

from .bulk import LOOP_SIZE, SIZE, expect, names_of, timed
from .common import PADDING
from .with_dramatiq import broker, task

QUEUE = task.queue_name
KEY = f"dramatiq:{QUEUE}"
redis = broker.client


def store_messages(key: str, names: list[str]) -> dict[str, str]:
    """Store a message for each job name, and return a mapping from message IDs to names."""
    by_id = {str(uuid4()): name for name in names}
    messages = {
        uuid: task.message_with_options(args=(name, PADDING), redis_message_id=uuid).encode()
        for uuid, name in by_id.items()
    }
    redis.hset(f"{key}.msgs", mapping=messages)
    return by_id


def expect_queued(by_id: dict[str, str]) -> None:
    ids = map(bytes.decode, redis.lrange(KEY, 0, -1))
    expect(list(by_id.values()), [by_id[message_id] for message_id in ids if message_id in by_id])


def run_maintenance() -> None:
    with patch.object(broker, "maintenance_chance", MAINTENANCE_SCALE):
        broker.do_qsize(QUEUE)


def recover_from_a_dead_worker() -> dict[str, str]:
    """A worker holds up to 65,535 delayed messages, so it can leave a backlog behind."""
    by_id = store_messages(KEY, names_of("abandoned"))
    redis.sadd(f"dramatiq:__acks__.dead.{QUEUE}", *by_id)
    with timed("maintenance after a dead worker"):
        redis.zadd("dramatiq:__heartbeats__", {"dead": 1})
        run_maintenance()
    expect_queued(by_id)
    return by_id


def fetch_and_requeue(by_id: dict[str, str]) -> None:
    messages = []
    with timed("fetch"):
        while len(messages) < SIZE and (fetched := broker.do_fetch(QUEUE, SIZE)):
            messages += map(dramatiq.Message.decode, fetched)
            if messages[-1].args[0] not in by_id.values():
                break  # The backlog has ended, and the sender's jobs follow.
    with timed("requeue"):
        broker.consume(QUEUE).requeue(messages)
    expect_queued(by_id)


def clean_up_dead_letters() -> None:
    expired = store_messages(f"{KEY}.XQ", names_of("dead"))
    with timed("maintenance of dead letters"):
        redis.zadd(f"{KEY}.XQ", dict.fromkeys(expired, 1))
        run_maintenance()
    assert not redis.exists(f"{KEY}.XQ", f"{KEY}.XQ.msgs")


def add_schedule_and_empty() -> None:
    messages = [task.message(name, PADDING) for name in names_of("added")[:LOOP_SIZE]]
    with timed("group", LOOP_SIZE):
        dramatiq.group(messages).run()
    with timed("group with a delay", LOOP_SIZE):
        dramatiq.group(messages).run(delay=86_400_000)
    with timed("flush"):
        broker.flush(QUEUE)
    expect([], [dramatiq.Message.decode(data).args[0] for data in redis.hvals(f"{KEY}.msgs")])


fetch_and_requeue(recover_from_a_dead_worker())
clean_up_dead_letters()
add_schedule_and_empty()
