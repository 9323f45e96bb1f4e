"""Checks that the data fits into the memory of a cluster, and suggests sufficient limits."""

from typing import Final

from msgspec.structs import replace

from raftcache.common.formats.redis_databases import job_databases_of
from raftcache.settings import MIB, LimitSettings

from .....units import format_size
from ..cluster_side import VALUE_BYTES_MAX
from ..findings import Findings, Problem
from .eviction_check import Settings
from .survey import Survey

TOO_LITTLE_MEMORY: Final = Problem("too_little_memory", "the data does not fit into the cache")
_HEADROOM: Final = 2
"""The suggested memory is this multiple of the data."""
_VALUES_IN_REQUEST: Final = 3
"""The ratio of ``limits.request`` to ``limits.value``, as in the shipped cluster.yaml."""


def check_memory(settings: LimitSettings, survey: Survey, findings: Findings) -> None:
    """Check that the data fits into the cache, and the job databases into their share."""
    limits = [(b"cache.max_bytes", survey.memory.total(), settings.cache_bytes)]
    if settings.max_job_percent < 100:
        job_bytes = _job_bytes(settings, survey)
        limits.append((b"cache.max_job_percent", job_bytes, settings.job_bytes_max))
    for name, needed, allowed in limits:
        if needed > allowed:
            detail = f"allows {format_size(allowed)}, but {format_size(needed)} are needed"
            findings.add(TOO_LITTLE_MEMORY, None, name, detail)


def suggest_sizes(settings: Settings, survey: Survey) -> Settings:
    """Return the settings with room for the data. No limit is lowered."""
    for_jobs = _job_bytes(settings, survey) * 100 // settings.max_job_percent
    needed = _whole_mib(_HEADROOM * max(survey.memory.total(), for_jobs))
    settings = replace(settings, cache_bytes=max(settings.cache_bytes, needed))
    if survey.largest_bytes <= survey.value_bytes_max:
        return settings
    value = max(settings.value_bytes, _whole_mib(survey.largest_bytes))
    request = max(settings.request_bytes, min(_VALUES_IN_REQUEST * value, VALUE_BYTES_MAX))
    return replace(settings, value_bytes=value, request_bytes=request)


def _job_bytes(settings: LimitSettings, survey: Survey) -> int:
    return sum(survey.memory[database] for database in job_databases_of(settings.never_evict))


def _whole_mib(size: int) -> int:
    return -(-size // MIB) * MIB
