"""A state machine that takes requests and returns replies, for tests of collections."""

import msgspec

from raftcache.protocol.refusals import Refused
from raftcache.protocol.replies import result_fields
from raftcache.protocol.requests import decode_request
from raftcache.settings import Limits
from raftcache.store.collections.actions import Pop, Push, Put, PutScores, Ranks, Slice
from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import COMMAND_VERSION, RaiseVersion

from .snapshots import at

LIMITS = Limits(value_bytes=20 << 20, request_bytes=32 << 20)


def write(key, kind, action, **fields):
    return {"op": "collection", "key": key, "type": kind, "action": action, **fields}


def read(key, action=None, **fields):
    return {"op": "collection_read", "key": key, "action": action or Slice(Ranks()), **fields}


def push(key, *elements, **fields):
    return write(key, "list", Push(list(elements)), **fields)


def pop(key, count=1, *, last=False, **fields):
    return write(key, "list", Pop(count, last), **fields)


def add_members(key, *members):
    return write(key, "set", Put(list(members)))


def add_scores(key, scores):
    return write(key, "zset", PutScores(list(scores), list(map(float, scores.values()))))


class Store:
    """Applies each write as a separate log entry, at the time ``now_ms``."""

    def __init__(self, machine=None, limits=LIMITS, version=COMMAND_VERSION):
        self.machine = machine or StateMachine()
        self.limits = limits
        self.now_ms = max(1, self.machine.time_ms)
        if machine is None:
            at(self.machine, 1, RaiseVersion(version))

    def __call__(self, request=None, **fields):
        try:
            decoded = decode_request(
                msgspec.msgpack.encode({**(request or {}), **fields}), self.limits
            )
        except Refused as refused:
            return {"ok": False, "error": refused.code, "message": refused.message}
        if decoded.command is None:
            return result_fields(self.machine.read(decoded.query))
        return result_fields(at(self.machine, self.now_ms, decoded.command)[0])

    def members(self, key):
        return self(read(key))["members"] or []

    def exists(self, key):
        return self(op="stat", key=key)["found"]

    def open_session(self, ttl_ms=60_000):
        return self(op="session_open", ttl_ms=ttl_ms)["session"]

    def wait(self, duration_ms):
        self.now_ms += duration_ms
        at(self.machine, self.now_ms)
