from redis import Redis
from rq import Queue, Worker

from .common import TIMEOUT, URL, main, record_run

queue = Queue(connection=Redis.from_url(f"{URL}?socket_timeout={TIMEOUT}"))

if __name__ == "__main__":
    main(lambda: Worker([queue]).work(), lambda name: queue.enqueue(record_run, name))
