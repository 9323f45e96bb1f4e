"""Converts the replies of commands to what ``redis.call`` returns, by the rules of Redis."""

import io
from itertools import chain
from typing import Any

from raftcache.gateway.redis.resp.replies import Reply, encode


def as_in_lua(reply: Reply, protocol: int) -> Any:
    """Convert a reply to the value that Lua sees, with lists and dicts in place of tables."""
    kind = type(reply)
    if kind is bytes or kind is int:
        return reply
    if reply is None:
        return False if protocol == 2 else None
    if type(reply) is dict and protocol == 2:
        reply = list(chain.from_iterable(reply.items()))
    if type(reply) is list:
        return [item if type(item) is bytes else as_in_lua(item, protocol) for item in reply]
    return _parse(io.BytesIO(encode(reply, protocol)))


def string_bytes(reply: Any) -> int:
    """Return the length of all strings in a reply, or in the results of operations."""
    if isinstance(reply, bytes):
        return len(reply)
    if isinstance(reply, dict):
        return sum(map(string_bytes, filter(None, reply.values())))
    return sum(map(string_bytes, reply)) if isinstance(reply, (list, tuple)) else 0


def _parse(stream: io.BytesIO) -> Any:
    """Read one value in RESP2 or RESP3."""
    line = stream.readline()
    mark, text = line[:1], line[1:-2]
    match mark:
        case b"$" | b"*" if text == b"-1":
            return False
        case b"$":
            return stream.read(int(text) + 2)[:-2]
        case b"*":
            return [_parse(stream) for _ in range(int(text))]
        case b"%":
            return {b"map": {_parse(stream): _parse(stream) for _ in range(int(text))}}
        case b"~":
            return {b"set": {_parse(stream): True for _ in range(int(text))}}
        case _:
            return _simple_value(mark, text)


def _simple_value(mark: bytes, text: bytes) -> Any:
    match mark:
        case b":":
            return int(text)
        case b",":
            return {b"double": float(text)}
        case b"#":
            return text == b"t"
        case b"+" | b"-":
            return {b"ok" if mark == b"+" else b"err": text}
        case _:
            return None
