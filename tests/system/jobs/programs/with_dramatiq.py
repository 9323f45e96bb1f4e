import os
import threading

import dramatiq
from dramatiq.brokers.redis import MAINTENANCE_SCALE, RedisBroker

from .common import DELAY, TIMEOUT, URL, main, record_run

broker = RedisBroker(url=f"{URL}?socket_timeout={TIMEOUT}", heartbeat_timeout=TIMEOUT * 1000)
if "FAST_RECOVERY" in os.environ:
    broker.maintenance_chance = MAINTENANCE_SCALE
dramatiq.set_broker(broker)


@dramatiq.actor(min_backoff=100)
def task(name: str, _padding: str = "") -> None:
    record_run(name)


def work() -> None:
    broker.emit_after("process_boot")
    dramatiq.Worker(broker, worker_threads=1).start()
    threading.Event().wait()


if __name__ == "__main__":
    main(work, lambda *args: task.send_with_options(args=args, delay=DELAY * 1000 or None))
