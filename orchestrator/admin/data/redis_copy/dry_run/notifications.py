"""Compares the keyspace notifications of a Redis server with the events of the gateway."""

from typing import Final

from raftcache.gateway.redis.pubsub.notifications import is_unserved
from raftcache.operations import KEY_EVENTS

from ..findings import Findings, Problem
from ..optional_commands import Check
from ..server import RedisServer, Refusal

UNPUBLISHED_EVENTS: Final = Problem(
    "keyspace_notifications", "subscriptions to keyspace events that Raft Cache does not publish"
)

_ALL_CLASSES: Final = "g$lshzxet"
"""What the flag ``A`` stands for, without the events of modules."""
_DIFFERENCES: Final = {
    "g": (
        "expire and persist are not published; rename_from and move_from become `del`; rename_to,"
        " move_to and copy_to become `set` or `changed`; a small flush publishes `del`"
    ),
    "$": "append, setrange, incrby and the other events of strings become `set`",
    "l": "lpush, rpop and the other events of lists become `changed`",
    "s": "sadd, srem and the other events of sets become `changed`",
    "h": "hset, hdel and the other events of hashes become `changed`",
    "z": "zadd, zrem and the other events of sorted sets become `changed`",
    "t": "xadd, xtrim and the other events of streams become `changed`",
    "m": "keymiss is not published",
    "n": "new is not published",
}
"""How the events of each flag of ``notify-keyspace-events`` differ."""


def check_notifications(server: RedisServer, findings: Findings) -> None:
    """Report how the enabled keyspace notifications will differ."""
    reply = server.read("CONFIG", "GET", "notify-keyspace-events")
    if isinstance(reply, Refusal) or not reply:
        findings.unknown(Check.NOTIFICATIONS)
        return
    flags = reply[1].decode()
    if "K" not in flags and "E" not in flags:
        return
    if differences := _differences(flags.replace("A", _ALL_CLASSES)):
        findings.warn(
            f"keyspace notifications will differ (notify-keyspace-events {flags}). Raft Cache has"
            f" only the events {', '.join(KEY_EVENTS)}: {'; '.join(differences)}"
        )
    _check_subscriptions(server, findings)


def _differences(flags: str) -> list[str]:
    differences = [text for flag, text in _DIFFERENCES.items() if flag in flags]
    if "K" in flags and not {*_ALL_CLASSES} <= {*flags}:
        differences.append("__keyspace channels also get the events that these flags leave out")
    return differences


def _check_subscriptions(server: RedisServer, findings: Findings) -> None:
    findings.could_not_check(
        "the patterns of subscribers. A pattern gets all matching keyspace notifications if it"
        " contains __, keyspace or keyevent, or has the form *:expired, and otherwise none"
    )
    channels = server.read("PUBSUB", "CHANNELS", "__keyevent@*")
    if isinstance(channels, Refusal):
        findings.could_not_check("the keyspace events in use, because Redis refuses PUBSUB")
        return
    for channel in channels:
        if is_unserved((channel, False)):
            findings.add(UNPUBLISHED_EVENTS, None, channel)
