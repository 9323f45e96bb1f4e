"""Converts the replies of scripts from their form in ``messages`` to the gateway's types."""

from typing import Any

from raftcache.gateway.redis.resp.replies import Encoded, Members, ReplyError, Status, encode


def reply_of_script(message: Any) -> Any:
    """Return the reply that a process has sent."""
    if isinstance(message, list):
        return [reply_of_script(item) for item in message]
    if not isinstance(message, dict):
        return message
    [(kind, content)] = message.items()
    if kind == b"encoded":
        return Encoded(content, content)
    content = reply_of_script(content)
    if kind == b"map":  # A dict can't have equal keys, or lists as keys.
        items = [part for pair in content for part in pair]
        resp3 = b"".join([b"%%%d\r\n" % len(content), *(encode(item, 3) for item in items)])
        return Encoded(encode(items, 2), resp3)
    if kind == b"verbatim_string":
        return Encoded(encode(content[4:], 2), b"=%d\r\n%b\r\n" % (len(content), content))
    if mark := {b"double": b",", b"big_number": b"("}.get(kind):
        return Encoded(encode(content, 2), mark + content + b"\r\n")
    return {b"err": ReplyError, b"ok": Status, b"set": Members}[kind](content)
