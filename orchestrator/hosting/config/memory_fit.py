"""Compares the usual need of a full cache with the memory here, and finds sizes that fit."""

from bisect import bisect_right
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from raftcache.common.system.memory import MemoryLimit, memory_limit
from raftcache.settings import GIB, MIB, SharedSettings, declarations
from raftcache.sizing import USUAL_GATEWAY_BYTES, Sizing

from ...units import write_size
from .characters import text_of
from .cluster_file import parse_spec
from .example import LOWERED, example, is_marked
from .spec import Spec
from .table import SETTINGS
from .validation import read_file

SUPERVISION_BYTES: Final = 64 * MIB
"""supervisord and `up --foreground`."""
CACHE_STEP_BYTES: Final = 8 * MIB
"""A chosen size of the cache is a multiple of this."""
VALUES_IN_CACHE: Final = 32
"""`limits.value` is lowered until the cache has room for this many values, but not below 1 MiB."""
CGROUP_PERCENT: Final = 95
HOST_PERCENT: Final = 80
"""The share of the memory that chosen sizes need. The rest is for the kernel and for commands."""
BULK_WRITES_BYTES: Final = GIB
"""With less memory, one large pipeline or transaction can use it up, however small the cache is."""

Need = Callable[[Spec], int]


def node_need(spec: Spec) -> int:
    """Return the usual peak of one node with a full cache."""
    sizing = msgspec.convert(spec, Sizing, from_attributes=True)
    return sizing.usual_memory_bytes(has_disk=spec.durability != "memory")


def cluster_need(spec: Spec) -> int:
    """Return the same for all processes that `up` starts."""
    gateway = USUAL_GATEWAY_BYTES if spec.gateway_host or spec.redis_host else 0
    return spec.nodes * node_need(spec) + gateway + SUPERVISION_BYTES


def first_file(*, plaintext: bool = False) -> tuple[str, str]:
    """Return the text of a new cluster.yaml, and a note if its sizes had to be lowered."""
    text = example(plaintext=plaintext)
    shipped = parse_spec(text.encode()).spec
    limit = memory_limit()
    if cluster_need(shipped) <= _budget(limit):
        return text, ""
    sizes = _changes(shipped, _largest_fitting(shipped, _scaled_down, cluster_need, limit))
    note = f"{_describe(limit)}, so the sizes were lowered to {_listed(sizes)}"
    return example(plaintext=plaintext, sizes=sizes), note


def warn_of_memory(spec: Spec, notify: Callable[[str], None], need: Need = cluster_need) -> None:
    """Warn in one line if a full cache would not fit, and name sizes that would."""
    limit = memory_limit()
    if need(spec) > limit.size_bytes:
        notify(
            f"warning: a full cache usually needs {_in_mib(need(spec))} here, but "
            f"{_describe(limit)}; {_cure(spec, need, limit)}"
        )


def warn_of_bulk_writes(notify: Callable[[str], None]) -> None:
    """Warn if the memory is too small for large requests. Call this when servers start."""
    limit = memory_limit()
    if limit.size_bytes < BULK_WRITES_BYTES:
        notify(
            f"warning: {_describe(limit)}, which bulk writes can exhaust; provide at least "
            f"{write_size(BULK_WRITES_BYTES)}, or keep pipelines and transactions small"
        )


def suggest_larger_sizes(spec: Spec, file: Path, notify: Callable[[str], None]) -> None:
    """Say in one line if the memory has room for more than the sizes that `init` has lowered."""
    shipped = parse_spec(example().encode()).spec
    lowered = _still_lowered(shipped, spec, file)
    if not lowered:
        return

    def resize(_: Spec, cache_bytes: int) -> Spec:
        return _raised(spec, lowered, _scaled_down(shipped, cache_bytes))

    limit = memory_limit()
    largest = shipped if "cache.max_bytes" in lowered else spec
    if sizes := _changes(spec, _largest_fitting(largest, resize, cluster_need, limit)):
        notify(
            f"{file.name} has sizes that were lowered to save memory, but {_describe(limit)}; "
            f"you can raise them to {_listed(sizes)}"
        )


def _still_lowered(shipped: Spec, spec: Spec, file: Path) -> list[str]:
    """Return the names of the settings that `init` has lowered, and the user has not changed."""
    text = text_of(read_file(file))
    smallest = _changes(shipped, _scaled_down(shipped, CACHE_STEP_BYTES))
    sizes = {name: SETTINGS[name].text(spec) for name in smallest}
    if LOWERED in text.replace(f"{LOWERED} (", ""):
        # The files of 0.7.0 mark only the sizes of the log, and do not repeat them.
        chosen = _changes(shipped, _scaled_down(shipped, spec.cache_bytes))
        return list(chosen) if chosen.items() <= sizes.items() else []
    return [name for name, size in sizes.items() if is_marked(text, name, size)]


def _raised(spec: Spec, names: Collection[str], target: Spec) -> Spec:
    """Raise the named sizes to those of the target, and lower none."""
    sizes = {
        field: max(getattr(spec, field), getattr(target, field))
        for field, _, setting in declarations(SharedSettings)
        if setting.name in names
    }
    raised = replace(spec, **sizes)
    return replace(raised, value_bytes=min(raised.value_bytes, raised.request_bytes))


def _cure(spec: Spec, need: Need, limit: MemoryLimit) -> str:
    """Prefer to change only the size of the cache, which needs no restart."""
    smaller = _largest_fitting(spec, _with_cache, need, limit)
    if need(smaller) > _budget(limit) or smaller.cache_bytes < 2 * smaller.request_bytes:
        smaller = _largest_fitting(spec, _scaled_down, need, limit)
    if need(smaller) > limit.size_bytes:
        return f"add memory, because even small sizes need {_in_mib(need(smaller))}"
    return f"it would fit with {_listed(_changes(spec, smaller))}"


def _largest_fitting(
    spec: Spec, resize: Callable[[Spec, int], Spec], need: Need, limit: MemoryLimit
) -> Spec:
    """Return the settings with the largest cache that fits, or else with the smallest cache."""
    sizes = range(min(CACHE_STEP_BYTES, spec.cache_bytes), spec.cache_bytes + 1, CACHE_STEP_BYTES)
    fitting = bisect_right(sizes, _budget(limit), key=lambda size: need(resize(spec, size)))
    return resize(spec, sizes[max(0, fitting - 1)])


def _with_cache(spec: Spec, cache_bytes: int) -> Spec:
    return replace(spec, cache_bytes=cache_bytes)


def _scaled_down(spec: Spec, cache_bytes: int) -> Spec:
    """Lower the other sizes, too, in the proportions of the shipped file."""
    value_bytes = max(1, cache_bytes // VALUES_IN_CACHE // MIB) * MIB
    return replace(
        spec,
        cache_bytes=cache_bytes,
        value_bytes=min(spec.value_bytes, value_bytes),
        request_bytes=min(spec.request_bytes, 3 * value_bytes),
        history_bytes=min(spec.history_bytes, 4 * value_bytes),
        segment_bytes=min(spec.segment_bytes, 2 * value_bytes),
        snapshot_wal_bytes=min(spec.snapshot_wal_bytes, 8 * value_bytes),
    )


def _budget(limit: MemoryLimit) -> int:
    return limit.size_bytes * (CGROUP_PERCENT if limit.is_of_cgroup else HOST_PERCENT) // 100


def _changes(before: Spec, after: Spec) -> dict[str, str]:
    """Return the changed sizes by the names of their settings."""
    return {
        setting.name: write_size(getattr(after, field))
        for field, _, setting in declarations(SharedSettings)
        if getattr(after, field) != getattr(before, field)
    }


def _listed(sizes: dict[str, str]) -> str:
    return ", ".join(f"{name}: {size}" for name, size in sorted(sizes.items()))


def _describe(limit: MemoryLimit) -> str:
    owner = "the container or cgroup allows" if limit.is_of_cgroup else "this host has"
    return f"{owner} {limit.size_bytes // MIB}MiB of memory"


def _in_mib(needed_bytes: int) -> str:
    return f"{-(-needed_bytes // MIB)}MiB"
