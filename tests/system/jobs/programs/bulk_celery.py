import base64
import json
from unittest.mock import patch
from uuid import uuid4

from celery import group
from kombu.transport.redis import Channel

from .bulk import LOOP_SIZE, SIZE, expect, names_of, timed
from .common import PADDING
from .with_celery import app, task

QUEUE = "celery"
redis = app.backend.client


def group_of(names: list[str]) -> group:
    return group([task.s(name, PADDING) for name in names])


def queued_names() -> list[str]:
    bodies = [json.loads(message)["body"] for message in redis.lrange(QUEUE, 0, -1)]
    return [json.loads(base64.b64decode(body))[0][0] for body in bodies]


def write_backlog(names: list[str]) -> None:
    with patch.object(Channel, "_put") as put:
        for name in names:
            task.apply_async((name, PADDING), ignore_result=True)
    if names:
        redis.lpush(QUEUE, *[json.dumps(call.args[1]) for call in put.call_args_list])


def add_list_and_empty() -> None:
    names = names_of("added")
    write_backlog(names[LOOP_SIZE:])
    with timed("group", LOOP_SIZE):
        group_of(names[:LOOP_SIZE]).apply_async()
    with timed("LRANGE of the queue"):
        expect(names, queued_names())
    with timed("purge"):
        app.control.purge()
    expect([], queued_names())


def fetch_and_forget_results() -> None:
    backend, ids = app.backend, [str(uuid4()) for _ in range(SIZE)]
    result = {"status": "SUCCESS", "result": PADDING, "traceback": None, "children": []}
    keys = {backend.get_key_for_task(task_id): task_id for task_id in ids}
    redis.mset({key: json.dumps(result | {"task_id": keys[key]}) for key in keys})
    results = app.GroupResult(str(uuid4()), list(map(app.AsyncResult, ids)))
    with timed("save and restore of a group"):
        results.save()
        assert app.GroupResult.restore(results.id) == results
    with timed("get_many"):
        expect(ids, [task_id for task_id, _ in backend.get_many(ids)])
    some = app.GroupResult(str(uuid4()), results[:LOOP_SIZE])
    with timed("get of a group", LOOP_SIZE):
        assert some.get() == [PADDING] * LOOP_SIZE
    with timed("forget", LOOP_SIZE):
        some.forget()
    assert redis.exists(*keys) == SIZE - LOOP_SIZE


add_list_and_empty()
fetch_and_forget_results()
