import logging

from huey import RedisHuey

from .common import DELAY, TIMEOUT, URL, main, record_run

huey = RedisHuey(url=f"{URL}?socket_timeout={TIMEOUT}")
task = huey.task()(record_run)

if __name__ == "__main__":
    logging.basicConfig()
    main(
        lambda: huey.create_consumer().run(),
        lambda *arguments: task(*arguments, delay=DELAY or None),
    )
