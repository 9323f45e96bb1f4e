"""Decides which local users may use a port that asks for no credential (the setting ``users``)."""

import logging
import math
import os
import pwd
import time
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from .socket_owners import ROOT, Connected, NoOwner, SocketOwners

EVERYBODY: Final = "all"
OPEN_ACCESS: Final = (
    "All local users have access, because this system does not tell who connects. To keep them out,"
    " set `authentication: true`."
)
LOG_SECONDS: Final = 10.0
"""A process logs at most one refusal in this time."""

_USER_ID_MAX: Final = 2**32 - 2
_WHERE: Final = "in cluster.yaml, or with --users or RAFTCACHE_USERS"
_REASONS: Final = {
    NoOwner.CLOSED: (
        "the connection was closed before its user could be checked: let the client wait for a"
        f" reply, or set `users: all` {_WHERE}"
    ),
    NoOwner.ELSEWHERE: (
        f"the connection belongs to no user of this system: to admit it, set `users: all` {_WHERE}"
    ),
    NoOwner.FAILED: (
        f"the system has not told who connects: try again, or set `users: all` {_WHERE}"
    ),
}

_log = logging.getLogger("raftcache.access")


class Refusal(NamedTuple):
    """Why a connection is not served."""

    owner: int | NoOwner

    @property
    def reason(self) -> str:
        """Who the client is, and which setting would admit it."""
        if isinstance(self.owner, NoOwner):
            return _REASONS[self.owner]
        name = _name_of(self.owner)
        return (
            f"the user {name} has no access: the cluster's owner can allow it with"
            f" `users: [{name}]` {_WHERE}"
        )


class LocalUsers:
    """Admits the user of this process, root, and the users with these names or numbers.

    The commands refuse unknown names. But an account can be deleted later, and that must not keep a
    process from starting again.
    """

    def __init__(self, names: Sequence[str] = ()) -> None:
        self._ids = {ROOT, os.geteuid()}
        for name in names:
            try:
                self._ids.update(user_ids([name]))
            except ValueError as error:
                _log.warning("%s: remove that name from the setting `users`", error)
        self._owners = None if EVERYBODY in names else _open_lookup()
        self._logged_at = -math.inf
        self._unlogged = 0

    @property
    def is_checking(self) -> bool:
        """False if everybody is admitted: by the setting, or because the system can't tell."""
        return self._owners is not None

    def refusal_of(self, connection: Connected) -> Refusal | None:
        """Return None if the owner of a connection is admitted. Ask as soon as it is accepted."""
        if self._owners is None:
            return None
        owner = self._owners.owner_of(connection)
        return None if owner in self._ids else Refusal(owner)

    def log(self, refusal: Refusal, port: str) -> None:
        """Log a refusal at the port for "clients" or "Redis", say, unless one was just logged."""
        if (now := time.monotonic()) < self._logged_at + LOG_SECONDS:
            self._unlogged += 1
            return
        more = f" ({self._unlogged} more since the last message)" if self._unlogged else ""
        _log.warning("refused at the port for %s%s: %s", port, more, refusal.reason)
        self._logged_at, self._unlogged = now, 0

    def close(self) -> None:
        """Release the lookup. Afterwards, a process that was checking refuses everybody."""
        if self._owners is not None:
            self._owners.close()


def can_tell_users() -> bool:
    """Return whether this system tells who connects."""
    users = LocalUsers()
    users.close()
    return users.is_checking


def user_ids(names: Iterable[str]) -> list[int]:
    """Return the IDs of the users in a setting. A number needs no account, as in containers.

    Raises:
        ValueError: A name is unknown.
    """
    return [_id_of(name) for name in names if name != EVERYBODY]


def _id_of(name: str) -> int:
    if name.isascii() and name.isdecimal() and int(name) <= _USER_ID_MAX:
        return int(name)
    try:
        return pwd.getpwnam(name).pw_uid
    except (KeyError, ValueError):
        raise ValueError(f"this system has no user {name!r}") from None


def _name_of(user_id: int) -> str:
    try:
        return pwd.getpwuid(user_id).pw_name
    except KeyError:
        return str(user_id)


def _open_lookup() -> SocketOwners | None:
    try:
        return SocketOwners()
    except OSError:
        return None
