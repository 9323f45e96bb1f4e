"""Sample keys of job systems, and similar cache keys. Each has a name, a type and an element."""

from raftcache.client.requests.routing import Kind
from raftcache.client.requests.specs import RequestSpec
from raftcache.store.collections.actions import Push

SIDEKIQ_JOB = b'{"retry":true,"queue":"default","class":"Mail","args":[],"jid":"b4a577edbccf"}'

JOB_KEYS = [
    ("Celery", b"celery", "list", b"{}"),
    ("Celery", b"_kombu.binding.mail", "set", b"mail"),
    ("Celery", b"shop_kombu.binding.mail", "set", b"mail"),
    ("Celery", b"celery-task-meta-order-17", "string", b"{}"),
    ("Celery", b"shop_celery-task-meta-0b2f7c1e-93d4-4a55-8c1d-5f0e6a7b8c9d", "string", b"{}"),
    ("RQ", b"rq:queue:default", "list", b"17"),
    ("RQ", b"rq:job:17", "hash", b"status"),
    ("RQ", b"rq:workers", "set", b"rq:worker:1"),
    ("RQ", b"shop:queues", "set", b"shop:queue:default"),
    ("Dramatiq", b"dramatiq:default", "list", b"17"),
    ("Dramatiq", b"shop:__heartbeats__", "zset", b"17"),
    ("Huey", b"huey.redis.shop", "list", b"task"),
    ("Huey", b"huey.redis.shop", "zset", b"task"),
    ("Huey", b"huey.schedule.shop", "zset", b"task"),
    ("Huey", b"huey.results.shop", "hash", b"17"),
    ("Huey", b"huey.r.shop.17", "string", b"result"),
    ("BullMQ", b"bull:mail:meta", "hash", b"version"),
    ("BullMQ", b"bull:mail:wait", "list", b"17"),
    ("BullMQ", b"{shop}:mail:marker", "zset", b"0"),
    ("BullMQ", b"{shop}:mail:stalled-check", "string", b"17"),
    ("Sidekiq", b"queue:default", "list", SIDEKIQ_JOB),
    ("Sidekiq", b"schedule", "zset", SIDEKIQ_JOB),
    ("Sidekiq", b"shop:retry", "zset", SIDEKIQ_JOB),
    ("taskiq", b"taskiq", "list", b"{}"),
]

CACHE_KEYS = [
    (b"celery", "string", b"a vegetable"),
    (b"recipes:celery", "list", b"soup"),
    (b":1:page:/blog/celery-task-meta-explained", "string", b"<html>"),
    (b"queue:songs", "list", b"Yesterday"),
    (b"schedule", "zset", b"keynote"),
    (b"retry", "zset", b"example.org"),
    (b"bull:17", "hash", b"weight"),
    (b"user:17:meta", "hash", b"version"),
    (b"map:17:marker", "zset", b"harbour"),
    (b"airport:queues", "set", b"security"),
    (b"recent", "list", b"/home"),
]


def push_job(client, key, job=b"job"):
    """Append a job to a list, with a Python client."""
    fields = {"key": key, "type": "list", "action": Push([job])}
    client._perform(RequestSpec("collection", fields, Kind.MUTATION, dict), None)
