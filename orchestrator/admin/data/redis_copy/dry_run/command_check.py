"""Finds the commands that a Redis server has executed and that the gateway does not support."""

from typing import Final, NamedTuple

from raftcache.gateway.redis.commands.table import COMMANDS

from .....display import counted
from ..findings import Findings, Problem
from ..optional_commands import Check
from ..server import RedisServer, counters_of

MISSING_COMMAND: Final = Problem("missing_command", "commands in use that Raft Cache lacks")

_ADMINISTRATION: Final = {
    *("ACL", "BGREWRITEAOF", "BGSAVE", "CLUSTER", "COMMANDLOG", "CONFIG", "DEBUG", "FAILOVER"),
    *("LASTSAVE", "LATENCY", "LOLWUT", "MEMORY", "MODULE", "MONITOR", "PSYNC", "REPLCONF"),
    *("REPLICAOF", "SAVE", "SHUTDOWN", "SLAVEOF", "SLOWLOG", "SYNC"),
    *("CLIENT CAPA", "CLIENT MAINT_NOTIFICATIONS", "CLIENT PAUSE", "CLIENT UNPAUSE"),
}
"""Operators, monitors and replicas send these commands. A program rarely depends on them."""
_RESET: Final = "CONFIG RESETSTAT"
"""Users send this command before they repeat a dry run, and Redis counts it."""
_BLOCKING_POPS: Final = (
    *("BLMOVE", "BLMPOP", "BLPOP", "BRPOP", "BRPOPLPUSH", "BZMPOP", "BZPOPMAX", "BZPOPMIN"),
    "XREADGROUP",
)
_OWN_SUBCOMMANDS: Final = {
    b"MEMORY": {b"USAGE"},
    b"SCRIPT": {b"EXISTS", b"FLUSH", b"HELP", b"KILL", b"LOAD"},
}
"""The subcommands that a command checks itself, so that the table does not list them."""


class Statistics(NamedTuple):
    """What a server has counted since its statistics were reset. It is empty without ``INFO``."""

    calls: dict[str, int]
    """The calls of each command that was executed."""
    microseconds: dict[str, int]
    totals: dict[str, int]
    """The counters of ``INFO stats``."""
    refused_infos: int = 0
    """How often an ACL has refused ``INFO``."""


def read_statistics(server: RedisServer) -> Statistics:
    """Return how often and for how long the server has executed each command."""
    commands = {
        name.removeprefix("cmdstat_").replace("|", " ").upper(): counters_of(text)
        for name, text in sorted(server.info("commandstats").items())
        if name.startswith("cmdstat_")
    }
    return Statistics(
        {name: counters["calls"] for name, counters in commands.items() if counters.get("calls")},
        {name: counters.get("usec", 0) for name, counters in commands.items()},
        {name: int(text) for name, text in server.info("stats").items() if text.isdecimal()},
        commands.get("INFO", {}).get("rejected_calls", 0),
    )


def check_commands(server: RedisServer, statistics: Statistics, findings: Findings) -> None:
    """Report the commands in use that the gateway lacks.

    Read ``statistics`` before the first key, and call this function after the last key.
    """
    calls = statistics.calls
    if not calls:
        findings.unknown(Check.COMMANDS_IN_USE)
        return
    administration = []
    for name in (name for name in calls if name != _RESET and not is_supported(name)):
        if {name, name.partition(" ")[0]} & _ADMINISTRATION:
            administration.append(name)
        elif _may_be_from_import(name, statistics, server.probes):
            findings.could_not_check(
                f"whether your program needs {name}: Raft Cache lacks it, but the calls may be "
                "from an earlier import or dry run"
            )
        else:
            findings.add(MISSING_COMMAND, None, name.encode(), counted(calls[name], "call"))
    if administration:
        findings.warn(
            "Raft Cache lacks these commands, which usually come from operators, monitoring or "
            f"replicas: {', '.join(administration)}"
        )
    findings.could_not_check("commands that were not used since Redis' statistics were last reset")
    if server.is_replica():
        findings.could_not_check("the commands that the master gets, because this is a replica")


def _may_be_from_import(name: str, statistics: Statistics, probes: set[str]) -> bool:
    """Return whether an earlier import or dry run may have sent all calls of a command.

    Redis' statistics also count the commands that the import itself sends, such as ``HPTTL``.
    """
    calls = statistics.calls
    # Without INFO, a copy asks for the functions, and for the times to live of each part of a hash.
    if name == "FUNCTION LIST" and calls[name] <= statistics.refused_infos:
        return True
    hashes_read = calls.get("HGETALL", 0) + calls.get("HSCAN", 0)
    if name == "HPTTL" and statistics.refused_infos and calls[name] <= hashes_read:
        return True
    return "SCAN" in calls and name in probes


def is_supported(name: str) -> bool:
    """Return whether the gateway has a command, such as ``GET`` or ``CLIENT LIST``."""
    if name == "CONFIG SET":  # The statistics do not show whether it was for notifications.
        return False
    first, _, subcommand = name.encode().partition(b" ")
    if (command := COMMANDS.get(first)) is None:
        return False
    known = _OWN_SUBCOMMANDS.get(first, set()).union(command.subcommands or ())
    return not subcommand or subcommand in known


def check_blocking_pops(calls: dict[str, int], findings: Findings) -> None:
    """Warn about the workers of an unknown job system, if no job database is in use."""
    if pops := [name for name in _BLOCKING_POPS if name in calls]:
        findings.warn(
            f"clients wait in {' and '.join(pops)}, as workers do, but no key would be in a job "
            "database. If a database holds jobs, add it to cache.never_evict, or move it to a job "
            "database with --map-db"
        )
