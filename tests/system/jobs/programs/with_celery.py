import os

from celery import Celery

from .common import TIMEOUT, URL, main, record_run

app = Celery(broker=URL, backend=URL)
app.conf.update(task_acks_late=True, worker_prefetch_multiplier=1)
app.conf.update(broker_connection_timeout=TIMEOUT, worker_proc_alive_timeout=TIMEOUT)
task = app.task(record_run)


def work() -> None:
    app.worker_main(["worker", "--concurrency=1", f"--hostname={os.environ['WORKER']}@tests"])


if __name__ == "__main__":
    main(work, task.delay)
