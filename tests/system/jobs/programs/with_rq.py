from datetime import timedelta

from redis import Redis
from rq import Queue, Worker

from .common import DELAY, TIMEOUT, URL, main, record_run

queue = Queue(connection=Redis.from_url(f"{URL}?socket_timeout={TIMEOUT}"))


def send(name: str, padding: str) -> None:
    if DELAY:
        queue.enqueue_in(timedelta(seconds=DELAY), record_run, name, padding)
    else:
        queue.enqueue(record_run, name, padding)


if __name__ == "__main__":
    main(lambda: Worker([queue]).work(with_scheduler=bool(DELAY)), send)
