"""A small Django and Celery site.

``send N`` stores a session and enqueues a task. ``work`` uses the session and runs the task.
"""

import os
import sys

import django
from celery import Celery
from celery.contrib.testing.worker import start_worker
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import cache


def double(number):
    return 2 * number


def main(action, number="0"):
    django.setup()
    app = Celery("shop")
    app.config_from_object("django.conf:settings", namespace="CELERY")
    task = app.task(double)
    if action == "send":
        session = SessionStore()
        session["task"] = task.delay(int(number)).id
        session.save()
        cache.set("session", session.session_key, None)
        return
    task_id = SessionStore(cache.get("session"))["task"]
    with start_worker(app, perform_ping_check=False, shutdown_timeout=120):
        os.write(1, b"%d\n" % app.AsyncResult(task_id).get(120))


if __name__ == "__main__":
    main(*sys.argv[1:])
