import os

from celery import Celery

from .common import DELAY, TIMEOUT, URL, main, record_run

app = Celery(broker=URL, backend=URL)
app.conf.update(task_acks_late=True, broker_channel_error_retry=True, worker_prefetch_multiplier=1)
app.conf.update(broker_connection_timeout=TIMEOUT, worker_proc_alive_timeout=TIMEOUT)
app.conf.broker_transport_options = {"global_keyprefix": os.environ.get("KEY_PREFIX", "")}
task = app.task(record_run, autoretry_for=[RuntimeError], default_retry_delay=0.1)


def work() -> None:
    options = ["--concurrency=1", f"--hostname={os.environ['WORKER']}@tests"]
    if "RECONNECTS_SOON" in os.environ:
        # Turn off background commands. They would block the worker during an outage, so it would
        # not run the health check of its connections.
        options += ["--without-heartbeat", "--without-gossip", "--without-mingle"]
        intervals = {"health_check_interval": 1, "unacked_restore_interval": TIMEOUT}
        app.conf.update(broker_transport_options=intervals, worker_enable_remote_control=False)
    app.worker_main(["worker", *options])


if __name__ == "__main__":
    main(work, lambda *arguments: task.apply_async(arguments, countdown=DELAY or None))
