"""The commands that a copy can do without, and what is unknown if Redis refuses them.

Hosted servers and ACL users often lack these commands. A check that gets no answer is passed to
``Findings.unknown``, so that the result never counts it as passed.
"""

from enum import Enum, Flag, auto
from typing import Final


class Procedure(Flag):
    """What the user has asked for."""

    DRY_RUN = auto()
    IMPORT = auto()
    EXPORT = auto()


_READING: Final = Procedure.DRY_RUN | Procedure.IMPORT
_ALL: Final = _READING | Procedure.EXPORT


class Check(Enum):
    """A question to the server, the procedures that ask it, and the commands that can answer it."""

    CLUSTER = (
        "whether the server is a node of a Redis Cluster",
        _ALL,
        ("INFO server", "HELLO", "EXISTS", "CLUSTER INFO"),
    )
    ROLE = "whether the server is a replica", _ALL, ("INFO replication", "HELLO")
    REPLICATION = "whether the replica has the data of its master", _READING, ("INFO replication",)
    DATABASES = "which databases have keys", _READING, ("INFO keyspace", "SELECT")
    FUNCTIONS = "functions", _READING, ("FUNCTION LIST",)
    FIELD_TTLS = "expiring hash fields", _READING, ("HPTTL",)
    STREAMS = "the consumer groups and last IDs of streams", _ALL, ("XINFO STREAM",)
    GROUPS = "the state of consumer groups", _ALL, ("XINFO GROUPS", "XINFO CONSUMERS", "XPENDING")
    EVICTIONS = "whether the export has evicted other keys", Procedure.EXPORT, ("INFO stats",)
    COMMANDS_IN_USE = "the commands in use", Procedure.DRY_RUN, ("INFO commandstats",)
    CALL_SIZES = (
        "the commands per script and transaction",
        Procedure.DRY_RUN,
        ("INFO commandstats",),
    )
    EVICTION_POLICY = "the eviction policy", Procedure.DRY_RUN, ("INFO memory", "CONFIG GET")
    PAST_EVICTIONS = "whether the site depends on eviction", Procedure.DRY_RUN, ("INFO stats",)
    NOTIFICATIONS = "keyspace notifications", Procedure.DRY_RUN, ("CONFIG GET",)

    def __init__(self, subject: str, procedures: Procedure, commands: tuple[str, ...]) -> None:
        self.subject = subject
        self.procedures = procedures
        self.commands = commands

    def __str__(self) -> str:
        """Return what is unknown and why, in words that can follow "could not check"."""
        *others, last = self.commands
        names = f"{', '.join(others)} and {last}" if others else last
        return f"{self.subject}, because Redis refuses {names}"


WITHOUT_CHECK: Final = (
    "DBSIZE",  # Measures the progress.
    "INFO cluster",  # Confirms the mode in INFO server.
    "INFO memory",  # Makes FUNCTION LIST unnecessary, and lets staging keys expire.
    "INFO persistence",  # A server that is loading also refuses all reads.
    "MEMORY USAGE",  # Allows larger reads.
    "PING",  # Reopens an idle connection.
)
"""Other uses of optional commands, in which a refusal leaves nothing unknown."""
