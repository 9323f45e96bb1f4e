"""A row of the command table, which is all that the dispatcher knows about a command."""

import enum
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

import msgspec

from .databases import Database
from .plans import Arguments, Computation, Planner, integer
from .waits import Blocking

READ: Final = ("readonly",)
WRITE: Final = ("write",)
NO_KEYS: Final = (0, 0, 0)
ONE_KEY: Final = (1, 1, 1)
TWO_KEYS: Final = (1, 2, 1)
ALL_KEYS: Final = (1, -1, 1)


class Execution(enum.Enum):
    """How a command is executed outside transactions and scripts."""

    SHARED_REQUEST = enum.auto()
    """The command's plan is small, and shares a request with other commands."""
    ALL_KEYS_WRITE = enum.auto()
    """The command writes all of its keys or none, so it is never chunked by key."""
    KEY_WRITE = enum.auto()
    KEY_READ = enum.auto()
    VALUE_READ = enum.auto()
    """``KEY_WRITE``, ``KEY_READ`` and ``VALUE_READ``: the command has an independent operation
    for each key, and is chunked by key if necessary."""
    ELEMENT_WRITE = enum.auto()
    ELEMENT_READ = enum.auto()
    """``ELEMENT_WRITE`` and ``ELEMENT_READ``: the command works on a collection, and is atomic
    with any number of elements."""
    STREAM_READ = enum.auto()
    """Like ``ELEMENT_READ``, but a reply that would exceed a limit has fewer entries."""
    KEY_LISTING = enum.auto()
    KEY_SCAN = enum.auto()
    ELEMENT_SCAN = enum.auto()
    FLUSH = enum.auto()
    SCRIPT = enum.auto()
    """The command runs in a Lua process, because it is a script or has ``compute``."""
    SCRIPT_CACHE = enum.auto()
    SESSION = enum.auto()
    """The command changes the database or the transaction of its connection."""
    SERVER = enum.auto()
    """The command reads or changes other state of its connection, or the state of the gateway."""

    __hash__ = object.__hash__  # Enum's hash is too slow for a lookup in each command.


class Needs(enum.Enum):
    """A prerequisite that the gateway waits for before it starts a command.

    Inside ``MULTI``, the gateway waits before it queues the command.
    """

    QUORUM = enum.auto()
    SENTINEL_MONITOR = enum.auto()
    STATISTICS = enum.auto()
    CLUSTER_SETTINGS = enum.auto()
    KEY_CURSOR = enum.auto()
    ELEMENT_CURSOR = enum.auto()
    EARLIER_MESSAGES = enum.auto()
    LAST_MESSAGES = enum.auto()
    SUBSCRIBER_COUNTS = enum.auto()


class Command(msgspec.Struct, frozen=True):
    """The definition of a command. The fields before ``plan`` match Redis' ``COMMAND`` reply."""

    name: str
    arity: int
    """The number of arguments, including the name. A value of -N means at least N."""
    flags: tuple[str, ...] = ()
    first_key: int = 0
    last_key: int = 0
    step: int = 0
    plan: Planner | None = None
    """Builds the plan of a command that needs only a database. Scripts can call such commands."""
    execution: Execution = Execution.SHARED_REQUEST
    compute: Computation | None = None
    """Executes a command that a single plan cannot express. Scripts can call such commands."""
    block: Callable[[Database, Arguments], Blocking | None] | None = None
    """Returns what the command waits for outside transactions and scripts.

    If it returns None, the command runs its ``plan`` without blocking.
    """
    needs: Needs | None = None
    subcommands: Mapping[bytes, int] | None = None
    """The arity of each subcommand."""
    key_count_at: int = 0
    """The position of the ``numkeys`` argument, or 0 if the command has no such argument."""
    find_keys: Callable[[Arguments], Arguments] | None = None
    """Returns the names of the keys, if their positions depend on options."""
    is_queued: bool = True
    """Whether the command is queued until ``EXEC`` in a transaction."""
    uses_data: bool = True
    """False for the commands with which clients check a server or set up a connection."""
    replies_to_scripts: bool = False
    """Whether scripts can call the command although it has no ``plan``. It must change nothing."""

    @property
    def writes(self) -> bool:
        """Whether the command needs the role ``write``."""
        return "write" in self.flags

    @property
    def is_for_scripts(self) -> bool:
        """Whether the command runs or manages scripts, or is executed like a script."""
        return self.execution in (Execution.SCRIPT, Execution.SCRIPT_CACHE)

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


computed: Final = partial(Command, execution=Execution.SCRIPT)
"""Makes the row of a command with ``compute``."""
