"""Identifies the job databases, from which the nodes never evict (``cache.never_evict``).

Each node tells that by itself, so it is also known while there is no leader.
"""

from collections.abc import Collection, Iterable

from ....common.redis_databases import job_databases_of
from ....operations import REDIS_PREFIXES


class JobDatabases:
    """What the nodes have last told. While they differ, it is enough that one names a database.

    ``never_evict`` counts until the first answer, for a gateway that starts during an outage.
    """

    def __init__(self, never_evict: Iterable[str] = ()) -> None:
        self.numbers: frozenset[int] = frozenset()
        self.prefixes: tuple[bytes, ...] = ()
        """The key prefixes of the job databases."""
        self._told: dict[str, list[int]] = {}
        self._use([job_databases_of(never_evict)])

    @property
    def is_known(self) -> bool:
        """Whether a node has answered."""
        return bool(self._told)

    def learn(self, endpoint: str, never_evict: Iterable[str]) -> None:
        """Record the setting of a node."""
        self._told[endpoint] = job_databases_of(never_evict)
        self._use(self._told.values())

    def _use(self, settings: Iterable[list[int]]) -> None:
        self.numbers = frozenset().union(*settings)
        self.prefixes = tuple(REDIS_PREFIXES[number] for number in sorted(self.numbers))

    def keep_only(self, endpoints: Collection[str]) -> None:
        """Let other nodes no longer count, from the next answer on."""
        self._told = {name: told for name, told in self._told.items() if name in endpoints}
