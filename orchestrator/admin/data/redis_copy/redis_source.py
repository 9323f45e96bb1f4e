"""Selects the databases and keys to import from Redis, and checks them against our limits."""

import re
import socket
from collections.abc import Callable
from hashlib import sha256
from typing import Final

from raftcache.limits import KEY_BYTES_MAX
from raftcache.operations import REDIS_PREFIXES

from ....display import counted
from .findings import Findings, Problem
from .optional_commands import Check
from .selection import Selection
from .server import RedisServer, counters_of

NO_DATABASE: Final = Problem(
    "no_database",
    "databases that the destination lacks can't be copied; move them with --map-db FROM:TO",
)
HIDDEN_DATABASE: Final = Problem(
    "unreadable_database", "databases that Redis refuses to select can't be copied"
)
UNSYNCHRONIZED_REPLICA: Final = Problem(
    "unsynchronized_replica",
    "the source is a replica that has not received the data of its master since it started; wait "
    "until it has, or use the master",
)
LONG_NAME: Final = Problem("name_too_long", "keys whose names are too long can't be copied")
LARGE_VALUE: Final = Problem(
    "value_too_large",
    "keys with a value or an element above limits.value or limits.request can't be copied",
)
_LOOPBACK_HOSTS: Final = {"localhost", "127.0.0.1", "[::1]"}
_PROBED_DATABASES_MAX: Final = 1_024


class RedisSource:
    """Decides which databases and keys are read from Redis.

    ``accepts(database, name, size)`` returns whether the cluster can store a value of that many
    bytes in that key.
    """

    def __init__(
        self,
        server: RedisServer,
        selection: Selection,
        findings: Findings,
        accepts: Callable[[int, bytes, int], bool],
    ) -> None:
        self.total = 0
        """How many keys the selected databases have."""
        self._server = server
        self._selection = selection
        self._findings = findings
        self._accepts = accepts
        self._routes: dict[int, int] = {}

    def find_routes(self) -> dict[int, int]:
        """Return the destination of each selected database that has keys now."""
        self._check_replication()
        counts = self._key_counts()
        self._routes = {}
        for source, destination in self._selection.routes(counts).items():
            name = b"database %d" % source
            if refusal := self._server.select(source):
                self._findings.add(HIDDEN_DATABASE, None, name, refusal.message)
            elif destination >= len(REDIS_PREFIXES):
                self._findings.add(NO_DATABASE, None, name, counted(counts[source], "key"))
            else:
                self._routes[source] = destination
        self.total = sum(counts[source] for source in self._routes)
        return self._routes

    def admit(self, database: int, name: bytes, largest_bytes: int) -> bool:
        """Return whether a key is within the limits; otherwise report it."""
        name_bytes_max = KEY_BYTES_MAX - len(REDIS_PREFIXES[self._routes[database]])
        if len(name) > name_bytes_max:
            self._findings.add(LONG_NAME, database, name, f"the limit is {name_bytes_max:,} bytes")
            return False
        if not self._accepts(self._routes[database], name, largest_bytes):
            self._findings.add(LARGE_VALUE, database, name, f"{largest_bytes:,} bytes")
            return False
        return True

    def _check_replication(self) -> None:
        """Report a replica that may lack some of its master's keys."""
        facts = self._server.info("replication")
        link = facts.get("master_link_status")
        if facts.get("master_link_down_since_seconds") == "-1":
            self._findings.add(UNSYNCHRONIZED_REPLICA, None, str(self._server.address).encode())
        elif link == "down":
            self._findings.warn(
                "the source is a replica that has lost its master, so its data may be old"
            )
        elif (is_replica := self._server.is_replica()) is None:
            self._findings.unknown(Check.ROLE)
        elif is_replica and link is None:
            self._findings.unknown(Check.REPLICATION)

    def _key_counts(self) -> dict[int, int]:
        counts = {
            int(name[2:]): counters_of(text).get("keys", 0)
            for name, text in self._server.info("keyspace").items()
            if re.fullmatch(r"db[0-9]+", name)
        }
        if (database := self._server.address.database) is not None:
            return {database: counts.get(database, 0)}
        return counts or self._probe_databases()

    def _probe_databases(self) -> dict[int, int]:
        """Find the databases of a server that may hide ``INFO keyspace``."""
        counts: dict[int, int] = {}
        for database in range(_PROBED_DATABASES_MAX):
            if refusal := self._server.select(database):
                if "out of range" not in refusal.message:
                    self._report_hidden_databases(database)
                return counts
            if size := self._server.read("DBSIZE"):
                counts[database] = size if isinstance(size, int) else 0
        self._report_hidden_databases(_PROBED_DATABASES_MAX)
        return counts

    def _report_hidden_databases(self, first: int) -> None:
        """Report that the databases from ``first`` on may have keys, if any of them is selected."""
        keyspace = self._server.read("INFO", "keyspace")
        is_empty = isinstance(keyspace, bytes) and keyspace.strip() == b"# Keyspace"
        if not is_empty and self._selection.routes(range(first, first + _PROBED_DATABASES_MAX)):
            self._findings.unknown(Check.DATABASES)
            advice = "allow the user SELECT and INFO, or name one database in the URL"
            self._findings.add(HIDDEN_DATABASE, None, b"databases from %d on" % first, advice)


def read_server_ids(server: RedisServer) -> set[bytes]:
    """Return short digests of the facts that identify a server. One equal digest is enough.

    The address outlasts a restart, and needs no ``INFO``. The run ID is the same at each address of
    the server, and the replication ID is also that of its replicas.
    """
    host = server.address.host.lower()
    facts = (
        f"{socket.gethostname() if host in _LOOPBACK_HOSTS else host}:{server.address.port}",
        server.info("server").get("run_id", ""),
        server.info("replication").get("master_replid", ""),
    )
    # A hosted server may report zeros instead of an ID.
    return {sha256(fact.encode()).hexdigest()[:8].encode() for fact in facts if fact.strip("0")}
