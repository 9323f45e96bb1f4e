"""What the setting ``users`` means on this host. Its syntax is in :mod:`.syntax`."""

import os
from collections.abc import Collection, Mapping
from typing import Final

from raftcache.common.process.environment import read_variable
from raftcache.common.system.local_users import EVERYBODY, OPEN_ACCESS, can_tell_users, user_ids

from ...errors import BadConfiguration
from .syntax import parse_users

USERS_VARIABLE: Final = "RAFTCACHE_USERS"
"""The setting for processes without a cluster.yaml of the user."""


def require_accounts(users: Collection[str], source: str = "users") -> None:
    """Raise BadConfiguration if a name is unknown here. Only commands that apply it ask."""
    try:
        user_ids(users)
    except ValueError as error:
        hint = "correct or remove the name, or use the user's number"
        raise BadConfiguration(f"{source}: {error}", hint=hint) from None


def users_in_variable(environment: Mapping[str, str] = os.environ) -> tuple[str, ...]:
    """Return the users in :data:`USERS_VARIABLE`, or raise BadConfiguration."""
    try:
        users = parse_users(read_variable(USERS_VARIABLE, environment))
    except ValueError as error:
        raise BadConfiguration(f"{USERS_VARIABLE}: {error}") from None
    require_accounts(users, USERS_VARIABLE)
    return users


def describe_open_access(users: Collection[str], *, has_authentication: bool) -> list[str]:
    """Return a line if all local users get in, although the settings do not ask for that."""
    return [] if has_authentication or EVERYBODY in users or can_tell_users() else [OPEN_ACCESS]
