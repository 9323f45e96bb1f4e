from collections.abc import Iterable
from datetime import UTC, datetime, timedelta

from huey.api import Task

from .bulk import LOOP_SIZE, expect, names_of, timed
from .common import PADDING
from .with_huey import huey, task

storage = huey.storage


def serialized(names: list[str]) -> list[bytes]:
    return [huey.serialize_task(task.s(name, PADDING)) for name in names]


def names_in(tasks: Iterable[Task]) -> list[str]:
    return [found.args[0] for found in tasks]


def add_list_and_empty() -> None:
    names = names_of("added")
    if backlog := serialized(names[LOOP_SIZE:]):
        storage.conn.lpush(storage.queue_key, *backlog)
    with timed("map", LOOP_SIZE):
        task.map([(name, PADDING) for name in names[:LOOP_SIZE]])
    with timed("pending"):
        expect(names, names_in(huey.pending()))
    with timed("flush_queue"):
        storage.flush_queue()
    expect([], names_in(huey.pending()))


def schedule_and_promote() -> None:
    """Leave one task in the schedule, because removing a whole sorted set is a much easier case."""
    names = names_of("scheduled")
    moment = datetime.now(UTC) + timedelta(days=1)
    scores = dict.fromkeys(serialized(names), storage.convert_ts(moment))
    with timed("ZADD of the schedule"):
        storage.conn.zadd(storage.schedule_key, scores)
    storage.add_to_schedule(*serialized(["later"]), moment + timedelta(days=1))
    with timed("scheduled"):
        expect([*names, "later"], names_in(huey.scheduled()))
    with timed("read_schedule"):
        expect(names, names_in(huey.read_schedule(moment)))
    expect(["later"], names_in(huey.scheduled()))


def fetch_and_clean_up_results() -> None:
    results = dict.fromkeys(names_of("result"), PADDING.encode())
    storage.conn.hset(storage.result_key, mapping=results)
    with timed("all_results"):
        assert huey.all_results().items() >= results.items()
    with timed("peek_many"):
        assert storage.peek_many(list(results)) == results
    with timed("flush"):
        huey.flush()
    assert results.keys().isdisjoint(huey.all_results())


add_list_and_empty()
schedule_and_promote()
fetch_and_clean_up_results()
