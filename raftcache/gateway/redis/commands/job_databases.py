"""Identifies the job databases, from which the nodes never evict (``cache.never_evict``).

Each node reports its own setting, so the job databases are known even without a leader.
"""

from collections.abc import Collection, Iterable

from raftcache.common.formats.redis_databases import job_databases_of
from raftcache.operations import REDIS_PREFIXES


class JobDatabases:
    """Tracks which databases are job databases, from the latest report of each node.

    A database counts if at least one node lists it. ``never_evict`` applies until the first report,
    for a gateway that starts during an outage.
    """

    def __init__(self, never_evict: Iterable[str] = ()) -> None:
        self.numbers: frozenset[int] = frozenset()
        self.prefixes: tuple[bytes, ...] = ()
        """The key prefixes of the job databases."""
        self._told: dict[str, list[int]] = {}
        self._use([job_databases_of(never_evict)])

    def learn(self, endpoint: str, never_evict: Iterable[str]) -> None:
        """Record the setting of a node."""
        self._told[endpoint] = job_databases_of(never_evict)
        self._use(self._told.values())

    def _use(self, settings: Iterable[list[int]]) -> None:
        self.numbers = frozenset().union(*settings)
        self.prefixes = tuple(REDIS_PREFIXES[number] for number in sorted(self.numbers))

    def keep_only(self, endpoints: Collection[str]) -> None:
        """Forget the settings of the nodes that are not in ``endpoints``.

        The job databases are recomputed when the next node answers.
        """
        self._told = {name: told for name, told in self._told.items() if name in endpoints}
