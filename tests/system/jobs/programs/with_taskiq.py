import asyncio
import logging

from taskiq.receiver import Receiver
from taskiq_redis import RedisStreamBroker

from .common import TIMEOUT, URL, main, record_run

broker = RedisStreamBroker(f"{URL}?socket_timeout={TIMEOUT}", xread_count=1)
task = broker.register_task(record_run)

if __name__ == "__main__":
    logging.basicConfig()
    with asyncio.Runner() as runner:
        runner.run(broker.startup())
        receiver = Receiver(broker, max_async_tasks=1, run_startup=False)
        main(
            lambda: runner.run(receiver.listen(asyncio.Event())),
            lambda *arguments: runner.run(task.kiq(*arguments)),
        )
