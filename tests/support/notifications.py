"""Subscribes to keyspace notifications, and collects them."""

from raftcache.gateway.redis.resp.replies import push

from .redis_gateway import command

ALL_EVENTS = b"__keyevent@*"


def subscribe(wire, pattern=ALL_EVENTS):
    assert b"psubscribe" in wire.ask("PSUBSCRIBE", pattern)
    return wire


def received(subscriber):
    """Return the messages for all earlier writes, which arrive before the reply to PING."""
    subscriber.send(command("PING", "the end"))
    messages = []
    while b"the end" not in (message := subscriber.read()):
        messages.append(message)
    return messages


def event(name, key, database=0):
    channel = f"__keyevent@{database}__:{name}".encode()
    return push(b"pmessage", ALL_EVENTS, channel, str(key).encode()).resp2


def is_watch(request):
    return request["op"] == "watch"
