"""Estimates the commands per script and per transaction, and warns if these calls will be slow.

Redis counts the commands inside scripts and transactions together with all other commands. Two
upper bounds separate them: the commands that had no network read of their own, and the commands
that fit into the time of the calls. The estimate is the smaller of these bounds.
"""

from collections.abc import Collection
from typing import Final, NamedTuple

from raftcache.job_systems.libraries import LIBRARIES

from ..findings import Findings
from ..optional_commands import Check
from .command_check import Statistics


class _Container(NamedTuple):
    """A kind of call that contains other commands."""

    noun: str
    commands: tuple[str, ...]
    slow_from: int
    """The number of commands from which a call takes tens of milliseconds at the gateway."""
    redis_us: float
    """The time that Redis typically needs for each command of a long call."""
    advice: str
    job_systems: frozenset[str] = frozenset()
    """The job systems whose short calls take as long in Redis as long calls of other programs."""


_CONTAINERS: Final = (
    _Container(
        "script",
        ("EVAL", "EVALSHA", "EVAL_RO", "EVALSHA_RO"),
        slow_from=100,
        redis_us=1.0,
        advice="Pass all keys in KEYS, raise the timeout of the client, and measure the scripts",
        job_systems=frozenset(library.name for library in LIBRARIES if library.has_slow_scripts),
    ),
    _Container(
        "transaction",
        ("EXEC",),
        slow_from=400,
        redis_us=0.4,
        advice="Raise the timeout of the client, and measure the transactions",
    ),
)
_JOB_SCRIPT_US_MAX: Final = 1_000
"""The scripts of job systems take less time than this in Redis."""
_FIRST_CALL_US: Final = 300
"""The time of a first call that goes into compiling, and not into commands."""
_READ_BYTES: Final = 16 * 1024
"""A longer command may take several network reads."""
_IMPORT_COMMANDS_PER_KEY: Final = 4
"""An import or a dry run asks for the type, the length, the contents and the time to live."""


def check_call_sizes(
    statistics: Statistics, job_systems: Collection[str], findings: Findings
) -> None:
    """Warn about scripts and transactions that seem to have many commands."""
    if not statistics.calls:
        findings.unknown(Check.CALL_SIZES)
        return
    for container in _CONTAINERS:
        calls = sum(statistics.calls.get(name, 0) for name in container.commands)
        if not calls:
            continue
        total_us = sum(statistics.microseconds.get(name, 0) for name in container.commands)
        by_time = (total_us - _FIRST_CALL_US) / container.redis_us
        commands = int(min(_batched_commands(statistics), by_time) / calls)
        if commands < container.slow_from:
            continue
        if container.job_systems & set(job_systems) and total_us / calls < _JOB_SCRIPT_US_MAX:
            findings.could_not_check(
                f"the commands per {container.noun}, because the statistics do not separate the "
                f"{container.noun}s of the job system from pipelines"
            )
        else:
            findings.warn(
                f"{container.noun}s seem to run up to {commands:,} commands per call, judging by "
                f"INFO commandstats. Redis needs {total_us / calls / 1_000:.1f} ms for a call, and "
                "the cluster may need several hundred times as long. "
                f"{container.advice} before you move"
            )


def _batched_commands(statistics: Statistics) -> int:
    """Return how many commands may have been part of a script, a transaction or a pipeline."""
    calls, totals = statistics.calls, statistics.totals
    imported_keys = min(calls.get("TYPE", 0), calls.get("PTTL", 0))
    from_imports = _IMPORT_COMMANDS_PER_KEY * imported_keys + calls.get("MEMORY USAGE", 0)
    # The end of a connection also counts as a read.
    reads = (
        totals.get("total_reads_processed", 0)
        - totals.get("total_connections_received", 0)
        - totals.get("total_net_input_bytes", 0) // _READ_BYTES
    )
    containers = sum(calls.get(name, 0) for one in _CONTAINERS for name in one.commands)
    return sum(calls.values()) - from_imports - max(reads, containers + calls.get("MULTI", 0))
