"""A worker and a sender for each job system, with the settings that the guide recommends.

``PROGRAM work`` runs one job at a time, and ``PROGRAM send`` sends a job for each line of input.
Both connect to ``REDIS_URL``, and have ``TIMEOUT`` seconds for whatever their library can time out.
They record what they do in files of the current folder, so that this does not depend on the server:
``accepted`` gets the name of each job that was sent, and ``ran`` that name and the ``WORKER``.
``refused`` gets the name of each job for which there was no memory. Optionally, each job has an
argument of ``JOB_BYTES``, and is due after ``DELAY`` seconds. With ``FAILS_ONCE``, the first
attempt of each job fails in Celery, Dramatiq and Sidekiq. Celery and BullMQ take a ``KEY_PREFIX``.
A job goes on for ``JOB_SECONDS`` after it has recorded its run.
"""
