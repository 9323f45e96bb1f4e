"""The commands that a copy can do without, and what is unknown if Redis refuses them.

Hosted servers and ACL users often lack these commands. A check that gets no answer is passed to
``Findings.unknown``, so that the result never counts it as passed.
"""

from enum import Enum


class Check(Enum):
    """A question to the server, and the commands that can answer it."""

    CLUSTER = (
        "whether the server is a node of a Redis Cluster",
        ("INFO server", "HELLO", "EXISTS", "CLUSTER INFO"),
    )
    ROLE = "whether the server is a replica", ("INFO replication", "HELLO")
    REPLICATION = "whether the replica has the data of its master", ("INFO replication",)
    DATABASES = "which databases have keys", ("INFO keyspace", "SELECT")
    FUNCTIONS = "functions", ("FUNCTION LIST",)
    FIELD_TTLS = "expiring hash fields", ("HPTTL",)
    STREAMS = "the consumer groups and last IDs of streams", ("XINFO STREAM",)
    GROUPS = "the state of consumer groups", ("XINFO GROUPS", "XINFO CONSUMERS", "XPENDING")
    EVICTIONS = "whether the export has evicted other keys", ("INFO stats",)
    COMMANDS_IN_USE = "the commands in use", ("INFO commandstats",)
    CALL_SIZES = "the commands per script and transaction", ("INFO commandstats",)
    EVICTION_POLICY = "the eviction policy", ("INFO memory", "CONFIG GET")
    PAST_EVICTIONS = "whether the site depends on eviction", ("INFO stats",)
    NOTIFICATIONS = "keyspace notifications", ("CONFIG GET",)

    def __init__(self, subject: str, commands: tuple[str, ...]) -> None:
        self.subject = subject
        self.commands = commands

    def __str__(self) -> str:
        """Return what is unknown and why, in words that can follow "could not check"."""
        *others, last = self.commands
        names = f"{', '.join(others)} and {last}" if others else last
        return f"{self.subject}, because Redis refuses {names}"
