"""Checks that the data fits into the memory of a cluster, and suggests sufficient limits."""

from typing import Final

from msgspec.structs import replace

from raftcache.settings import MIB, LimitSettings

from .....units import format_size
from ...capacity import exceeded_limits, job_bytes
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
    for name, needed, allowed in exceeded_limits(settings, survey.memory):
        detail = f"allows {format_size(allowed)}, but {format_size(needed)} are needed"
        findings.add(TOO_LITTLE_MEMORY, None, name.encode(), detail)


def suggest_sizes(settings: Settings, survey: Survey) -> Settings:
    """Return the settings with room for the data. No limit is lowered."""
    for_jobs = job_bytes(settings, survey.memory) * 100 // settings.max_job_percent
    needed = _whole_mib(_HEADROOM * max(survey.memory.total(), for_jobs))
    settings = replace(settings, cache_bytes=max(settings.cache_bytes, needed))
    if survey.largest_bytes <= survey.value_bytes_max:
        return settings
    value = max(settings.value_bytes, _whole_mib(survey.largest_bytes))
    request = max(settings.request_bytes, min(_VALUES_IN_REQUEST * value, VALUE_BYTES_MAX))
    return replace(settings, value_bytes=value, request_bytes=request)


def _whole_mib(size: int) -> int:
    return -(-size // MIB) * MIB
