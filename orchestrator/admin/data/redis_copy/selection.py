"""Which databases and keys are copied, and where to: the URL, ``--map-db`` and ``--prefix``."""

import re
from collections.abc import Iterable

from raftcache.operations import REDIS_PREFIXES

from ....errors import UsageError


def parse_mapping(text: str) -> tuple[int, int]:
    """Parse a value of ``--map-db``."""
    if found := re.fullmatch(r"([0-9]{1,9}):([0-9]{1,9})", text):
        return int(found[1]), int(found[2])
    raise ValueError("expected the numbers of two databases, such as 0:15")


class Selection:
    """The keys that the options select. A prefix may begin with a database: ``redis/0/user:``."""

    def __init__(
        self,
        mappings: Iterable[tuple[int, int]],
        redis_database: int | None,
        prefix: bytes,
        *,
        is_import: bool,
    ) -> None:
        self._is_import = is_import
        self._redis_database = redis_database
        self._cluster_database = None
        self.prefix = b"" if prefix == b"redis/" else prefix
        """The prefix of the names in Redis."""
        for number, start in enumerate(REDIS_PREFIXES):
            if prefix.startswith(start):
                self._cluster_database, self.prefix = number, prefix.removeprefix(start)
        self._destinations: dict[int, int] = {}
        for source, destination in mappings:
            self._add(source, destination)

    def _add(self, source: int, destination: int) -> None:
        option = f"--map-db {source}:{destination}"
        in_redis, in_cluster = self._sides(source, destination)
        if in_cluster >= len(REDIS_PREFIXES):
            raise UsageError(
                f"{option}: a cluster has the databases 0 to {len(REDIS_PREFIXES) - 1}"
            )
        if self._redis_database not in {None, in_redis}:
            raise UsageError(
                f"{option} needs database {in_redis} of Redis, but the URL selects database "
                f"{self._redis_database}",
                hint="remove the database from the URL, or change the option",
            )
        if self._destinations.setdefault(source, destination) != destination:
            raise UsageError(f"{option}: database {source} already has another destination")

    def routes(self, sources: Iterable[int]) -> dict[int, int]:
        """Return the destination of each of these databases that is selected."""
        if self._redis_database is not None and self._destinations:
            sources = self._destinations.keys() & sources
        routes = {}
        for source in sorted(sources):
            destination = self._destinations.get(source, source)
            in_redis, in_cluster = self._sides(source, destination)
            matches_url = self._redis_database in {None, in_redis}
            if matches_url and self._cluster_database in {None, in_cluster}:
                routes[source] = destination
        return routes

    def _sides(self, source: int, destination: int) -> tuple[int, int]:
        """Return the database in Redis, and the database in the cluster."""
        return (source, destination) if self._is_import else (destination, source)
