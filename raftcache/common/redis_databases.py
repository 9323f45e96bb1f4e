"""Which databases of the Redis gateway the setting ``cache.never_evict`` names."""

from collections.abc import Iterable

from ..operations import REDIS_PREFIXES


def job_databases_of(never_evict: Iterable[str]) -> list[int]:
    """Return the numbers of the databases whose keys all have one of these prefixes."""
    prefixes = tuple(map(str.encode, never_evict))
    return [number for number, start in enumerate(REDIS_PREFIXES) if start.startswith(prefixes)]
