"""A worker and a sender for each job system, with the settings that the guide recommends.

``PROGRAM work`` runs one job at a time, and ``PROGRAM send`` sends a job for each line of input.
The programs read these environment variables:

- ``REDIS_URL``: the server to connect to.
- ``TIMEOUT``: the value for the library's timeouts, in seconds.
- ``WORKER``: the name of the worker.
- ``JOB_BYTES`` (optional): the size of each job's argument.
- ``JOB_SECONDS`` (optional): how long a job keeps running after it has recorded its run.
- ``DELAY`` (optional): the number of seconds until a job is due.
- ``FAILS_ONCE`` (optional): each job's first attempt fails in Celery, Dramatiq and Sidekiq.
- ``KEY_PREFIX`` (optional): the key prefix for Celery and BullMQ.
- ``FAST_RECOVERY`` (optional): Dramatiq and BullMQ check for abandoned jobs much more often.
- ``PAUSABLE`` (optional): jobs of BullMQ and Sidekiq also obey the file ``paused`` (see below).

They record their work in files in the current folder, so the records do not depend on the server:

- ``accepted``: the name of each job that was sent successfully.
- ``refused``: the name of each job that was refused for lack of memory.
- ``ran``: the names of the job and of the worker, for each run.

In Python, a job does not end while the file ``paused`` exists.
"""
