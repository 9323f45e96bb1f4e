"""A row of the table of commands: all that the dispatcher knows about one."""

from collections.abc import Callable, Mapping
from typing import Final

import msgspec

from ..replies import Reply
from .databases import Database
from .large import Runner
from .plans import Arguments, Computation, Planner, integer
from .server.state import ClientState, Wait
from .waits import Blocking

READ: Final = ("readonly",)
WRITE: Final = ("write",)
NO_KEYS: Final = (0, 0, 0)
ONE_KEY: Final = (1, 1, 1)
TWO_KEYS: Final = (1, 2, 1)
ALL_KEYS: Final = (1, -1, 1)


class Command(msgspec.Struct, frozen=True):
    """The fields before ``plan`` are those of Redis' ``COMMAND``.

    A command without a ``plan`` and a ``reply`` is executed by the connection's session.
    """

    name: str
    arity: int
    """The number of arguments with the name. Negative: at least that many."""
    flags: tuple[str, ...] = ()
    first_key: int = 0
    last_key: int = 0
    step: int = 0
    plan: Planner | None = None
    """For a command that needs only a database. Scripts can call it too."""
    run: Runner | None = None
    """Executes the plan outside a transaction, if one request may not be enough."""
    compute: Computation | None = None
    """For a command that one plan cannot express. Scripts can call it too."""
    block: Callable[[Database, Arguments], Blocking | None] | None = None
    """Returns what it waits for outside transactions and scripts; None: it has its ``plan``."""
    reply: Callable[[ClientState, Arguments], Reply] | None = None
    """For a command that reads or changes the state of its connection, or of the server."""
    needs: Callable[[ClientState, Arguments], Wait | None] | None = None
    """Returns what must be awaited first; in a transaction, before the command is queued."""
    subcommands: Mapping[bytes, int] | None = None
    """Their arities."""
    key_count_at: int = 0
    """The position of an argument that says how many keys follow it; 0: there is none."""
    find_keys: Callable[[Arguments], Arguments] | None = None
    """Returns the names of the keys, if their positions depend on options."""
    is_queued: bool = True
    """Whether it waits for ``EXEC`` in a transaction."""
    uses_data: bool = True
    """False for the commands with which clients check a server or set up a connection."""
    replies_to_scripts: bool = False
    """Whether scripts can call it although it has no ``plan``. It must change nothing."""

    @property
    def writes(self) -> bool:
        """Whether it needs the role write."""
        return "write" in self.flags

    @property
    def is_for_scripts(self) -> bool:
        """Whether it runs or manages scripts, or runs like one."""
        return self.compute is not None or self.name.startswith(("eval", "script"))

    def keys_in(self, arguments: Arguments) -> Arguments:
        """Return the names of the keys.

        Raises:
            ReplyError: The number of keys or an option is invalid.
        """
        if self.find_keys is not None:
            return self.find_keys(arguments)
        names = []
        if self.first_key:
            names = arguments[self.first_key : self.last_key + 1 or None : self.step]
        if self.key_count_at:
            count = max(integer(arguments[self.key_count_at]), 0)
            names += arguments[self.key_count_at + 1 :][:count]
        return names


def fits(arity: int, arguments: Arguments) -> bool:
    """Return whether a command has the right number of arguments."""
    return len(arguments) == arity or 0 < -arity <= len(arguments)
