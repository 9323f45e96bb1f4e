"""Seeded bugs with which waiting changes the result of a command."""

from ..bug import Edit, bug, in_gateway

_EXPIRIES = "raftcache.node.requests.absolute_expiries"

WAITING_BUGS = (
    bug(
        "lets a pop time out behind an earlier pop",
        "a pop replies with null only if its keys were empty",
        in_gateway("blocking.waiters:Waiters._pop", "waiter.is_blocked", "waiter.was_examined"),
    ),
    bug(
        "takes a long wait behind an earlier pop for an outage",
        "a command waits for a lock without an error",
        in_gateway("blocking.waiters:Waiters._is_cut_off", "waiter.was_examined", "False"),
    ),
    bug(
        "moves an absolute expiry time by the wait of its write",
        "an absolute expiry time stays absolute",
        Edit(f"{_EXPIRIES}:may_have_absolute_expiry", "_FIELD in pending.frame", "False"),
    ),
    bug(
        "moves an absolute expiry time by the wait for a lock",
        "an absolute expiry time stays absolute",
        in_gateway("backend.backend:Backend._send_once", "_counted_from_now(fields)", "fields"),
    ),
    bug(
        "locks the database for a long transaction whose scripts only read",
        "a transaction that only reads takes no lock",
        in_gateway(
            "scripts.attempts:Attempts._until_decided",
            "Escalated([], writes=False)",
            "Escalated([], writes=True)",
        ),
    ),
)
