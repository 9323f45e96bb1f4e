"""Compares the keyspace notifications of a Redis server with the events of the gateway."""

import shlex
from typing import Final

from raftcache.gateway.redis.pubsub.flags import (
    SETTING,
    UNPUBLISHED,
    VALID_FLAGS,
    NotificationFlags,
)
from raftcache.gateway.redis.pubsub.notifications import is_unserved
from raftcache.operations import KEY_EVENTS

from ..findings import Findings, Problem
from ..optional_commands import Check
from ..server import RedisServer, Refusal

UNPUBLISHED_EVENTS: Final = Problem(
    "keyspace_notifications", "subscriptions to keyspace events that Raft Cache does not publish"
)

_DIFFERENCES: Final = {
    "g": (
        "expire and persist are not published; rename_from and move_from become `del`; rename_to,"
        " move_to and copy_to become `set` or `changed`, which need the flag of the key's type; a"
        " small flush publishes `del`"
    ),
    "$": "append, setrange, incrby and the other events of strings become `set`",
    "l": "lpush, rpop and the other events of lists become `changed`",
    "s": "sadd, srem and the other events of sets become `changed`",
    "h": "hset, hdel and the other events of hashes become `changed`",
    "z": "zadd, zrem and the other events of sorted sets become `changed`",
    "t": "xadd, xtrim and the other events of streams become `changed`",
    **{flag: f"{event} is not published" for flag, event in UNPUBLISHED.items()},
}
"""How the events of each flag of ``notify-keyspace-events`` differ."""


def check_notifications(server: RedisServer, findings: Findings) -> None:
    """Report how to enable the same keyspace notifications, and how they will differ."""
    reply = server.read("CONFIG", "GET", SETTING)
    if isinstance(reply, Refusal) or not reply:
        findings.unknown(Check.NOTIFICATIONS)
        return
    text = reply[1].decode()
    flags = NotificationFlags.parse(reply[1])
    if text:
        known = "".join(flag for flag in text if flag in VALID_FLAGS)
        findings.warn(
            f"Redis has {SETTING} {text}, which an import does not copy. Set the flags once, at"
            f" any gateway: CONFIG SET {SETTING} {shlex.quote(known)}"
        )
    if unknown := [flag for flag in text if flag not in VALID_FLAGS]:
        findings.warn(
            f"Raft Cache does not know these flags of {SETTING}: {', '.join(unknown)}. It does not"
            " publish their notifications, and refuses a CONFIG SET that has them"
        )
    if flags.letters.isdisjoint("KE"):
        return
    if differences := [what for flag, what in _DIFFERENCES.items() if flag in flags.letters]:
        findings.warn(
            f"keyspace notifications will differ ({SETTING} {text}). Raft Cache has"
            f" only the events {', '.join(KEY_EVENTS)}: {'; '.join(differences)}"
        )
    _check_subscriptions(server, findings)


def _check_subscriptions(server: RedisServer, findings: Findings) -> None:
    findings.could_not_check("the keyspace events that subscribers of patterns expect")
    channels = server.read("PUBSUB", "CHANNELS", "__keyevent@*")
    if isinstance(channels, Refusal):
        findings.could_not_check("the keyspace events in use, because Redis refuses PUBSUB")
        return
    for channel in channels:
        if is_unserved((channel, False)):
            findings.add(UNPUBLISHED_EVENTS, None, channel)
