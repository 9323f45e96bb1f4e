"""Counts the existing keys that an import replaces, and warns about keys in job databases."""

from collections import Counter
from collections.abc import Container, Iterable

from raftcache.operations import REDIS_PREFIXES

from ...display import counted, shorten
from .client import OneShotClient


class ReplacedKeys:
    """The keys that existed when an import wrote them."""

    def __init__(self, job_databases: Iterable[int] = ()) -> None:
        self.total = 0
        self._job_prefixes = {REDIS_PREFIXES[number]: number for number in job_databases}
        self._job_keys: Counter[int] = Counter()
        self._examples: dict[int, bytes] = {}

    def add(self, key: bytes) -> None:
        """Count a key."""
        self.total += 1
        for prefix, database in self._job_prefixes.items():
            if key.startswith(prefix):
                self._job_keys[database] += 1
                self._examples.setdefault(database, key.removeprefix(prefix))

    def summary(self) -> str:
        """Return the end of the line that sums up the import; empty if no key was replaced."""
        return f"; replaced {counted(self.total, 'existing key')}" if self.total else ""

    def warnings(self) -> list[str]:
        """Return a warning for each job database in which keys were replaced."""
        return [
            f"replaced {counted(count, 'key')} in job database {database}, such as "
            f"{shorten(self._examples[database].decode(errors='replace'))!r}. Any job that was "
            "in a replaced key, but not in the source, is gone"
            for database, count in sorted(self._job_keys.items())
        ]


def read_job_databases(client: OneShotClient, candidates: Container[int]) -> list[int]:
    """Return those of some databases that hold jobs in the running cluster."""
    return [
        number
        for number, start in enumerate(REDIS_PREFIXES)
        if number in candidates and client.has_jobs(start)
    ]
