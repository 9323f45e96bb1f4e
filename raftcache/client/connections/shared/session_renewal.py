"""Renews the session of a client, and with it the leases of its locks and its claims of jobs."""

from contextlib import suppress
from typing import Final

from raftcache.client.requests import maps
from raftcache.client.requests.clock import now_ms
from raftcache.client.requests.routing import Kind, RoutedCall
from raftcache.client.requests.sessions import BoundKey, Session
from raftcache.client.requests.specs import OPERATIONS_MAX
from raftcache.errors import RequestError, SessionExpired, TooLarge

from .transport import Transport

_RENEW_AGAIN_S: Final = 0.05


async def renew(transport: Transport, session: Session) -> float:
    """Renew a session if it is due; return the seconds until its state must be checked again."""
    # The lease counts from here, not from the reply: the cluster may have renewed it already.
    now = now_ms()
    if now < session.renew_at_ms():
        return (session.renew_at_ms() - now) / 1_000 + 0.001
    call = RoutedCall(transport.routing, Kind.READ, session.next_change_ms(now))
    try:
        await transport.perform(call, "session_keepalive", {"session": session.id})
    except SessionExpired:
        session.ended = True
    except RequestError:
        return _RENEW_AGAIN_S
    else:
        session.renewed(now)
        with suppress(RequestError):  # the next renewal is due
            await _find_deleted(transport, session.tracked(), session.renew_at_ms())
    return 0


async def _find_deleted(transport: Transport, keys: list[BoundKey], deadline_ms: float) -> None:
    """Mark the keys that no longer exist, with one read for many of them."""
    most = OPERATIONS_MAX
    while part := keys[:most]:
        # A `get` would return the value, and count as a hit.
        ops: list[maps.Operation] = [
            {"op": "range", "prefix": bound.key, "limit": 1, "keys_only": True} for bound in part
        ]
        call = RoutedCall(transport.routing, Kind.READ, deadline_ms)
        try:
            reply = await transport.perform(call, "batch", {"ops": ops})
        except TooLarge:  # for the request limit of this cluster
            most = len(part) // 2
            continue
        for bound, result in zip(part, reply["results"], strict=True):
            found = [(item["key"], item["create_rev"]) for item in result.get("items", ())]
            bound.is_deleted = result["ok"] and (bound.key, bound.create_rev) not in found
        keys = keys[len(part) :]
