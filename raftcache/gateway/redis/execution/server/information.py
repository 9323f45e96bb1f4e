"""``INFO`` and ``CONFIG``. They show what was fetched just before them."""

import os
import time
from fnmatch import fnmatchcase
from typing import Final

from .....common.inspect_replies import SLOW_MS
from .....metrics import CommandCounts
from .....version import __version__
from ...commands.plans import Arguments
from ...commands.unsupported import config_refusal
from ...commands.waits import Wait
from ...limits import SLOW_LOG_ENTRIES_MAX
from ...resp.replies import OK, Reply, ReplyError, Verbatim
from ..state import ClientState, GatewayState

REDIS_VERSION: Final = b"7.0.15"
"""The release of Redis whose replies the gateway gives. Clients choose their commands by it."""

_MEMORY_SETTINGS: Final = {b"maxmemory": "maxmemory", b"maxmemory-policy": "maxmemory_policy"}
"""With their fields in ``INFO``."""
_NOTIFICATIONS: Final = b"notify-keyspace-events"
_NOTIFICATION_FLAGS: Final = "Ag$lshzxeKEtmdn"


def needs_for_info(client: ClientState, arguments: Arguments) -> Wait:
    """Require a majority, and the numbers of the cluster if they are wanted."""

    async def wait() -> None:
        await client.gateway.backend.quorum.require(client.deadline)
        if any(_has_section(arguments, title) for title in ("Memory", "Stats", "Keyspace")):
            await client.gateway.statistics.update()

    return wait


def info(client: ClientState, arguments: Arguments) -> Reply:
    """``INFO [section ...]``."""
    texts = [
        "".join([f"# {title}\r\n", *(f"{name}:{value}\r\n" for name, value in fields.items())])
        for title, fields in _sections(client.gateway, client.session.database.number).items()
        if _has_section(arguments, title)
    ]
    return Verbatim("\r\n".join(texts).encode())


def _has_section(arguments: Arguments, title: str) -> bool:
    wanted = {name.lower() for name in arguments[1:]} or {b"default"}
    if b"default" in wanted and title != "Commandstats":
        return True
    return not wanted.isdisjoint({b"all", b"everything", title.lower().encode()})


def _sections(server: GatewayState, database: int) -> dict[str, dict[str, object]]:
    counters = server.counters
    cluster = server.statistics
    used = os.times()
    uptime = int(time.monotonic() - server.started)
    return {
        "Server": {
            "redis_version": REDIS_VERSION.decode(),
            "raftcache_version": __version__,
            "redis_mode": "standalone",
            "arch_bits": 64,
            "process_id": os.getpid(),
            "tcp_port": server.port,
            "uptime_in_seconds": uptime,
            "uptime_in_days": uptime // 86_400,
        },
        "Clients": {
            "connected_clients": len(server.clients),
            "maxclients": server.settings.connections,
            "blocked_clients": len(server.waiters.roles),
        },
        "Memory": cluster.memory(database),
        "Persistence": {"loading": 0, "rdb_bgsave_in_progress": 0, "aof_rewrite_in_progress": 0},
        "Stats": {
            "total_connections_received": counters.connections,
            "total_commands_processed": counters.commands,
            "rejected_connections": counters.refused_connections,
            "pubsub_channels": len(server.channels.exchange.counts.by_channel),
            "pubsub_patterns": len(server.channels.exchange.counts.by_pattern),
            "total_error_replies": server.command_stats.errors.total(),
            **cluster.uses(),
        },
        "Replication": {"role": "master", "connected_slaves": 0},
        "CPU": {"used_cpu_sys": f"{used.system:.6f}", "used_cpu_user": f"{used.user:.6f}"},
        "Commandstats": {
            f"cmdstat_{counts.name}": _command_line(counts)
            for counts in server.command_stats.used()
        },
        "Errorstats": {
            f"errorstat_{code}": f"count={count}"
            for code, count in sorted(server.command_stats.errors.items())
        },
        "Cluster": {"cluster_enabled": 0},
        "Keyspace": cluster.keyspace(),
    }


def _command_line(counts: CommandCounts) -> str:
    calls, usec = counts.calls, round(counts.seconds * 1e6)
    return (
        f"calls={calls},usec={usec},usec_per_call={usec / max(calls, 1):.2f},"
        f"rejected_calls={counts.rejected},failed_calls={counts.failed}"
    )


def needs_for_config(client: ClientState, arguments: Arguments) -> Wait | None:
    """Require the settings of the cluster, if they are wanted."""
    is_wanted = any(_has_setting(arguments, name) for name in _MEMORY_SETTINGS)
    return (
        client.gateway.statistics.update if is_wanted and arguments[1].upper() == b"GET" else None
    )


def config(client: ClientState, arguments: Arguments) -> Reply:
    """``CONFIG GET pattern [pattern ...]`` and ``CONFIG SET``."""
    if arguments[1].upper() == b"SET":
        return _set_config(arguments[2:])
    settings = client.gateway.settings
    memory = client.gateway.statistics.memory(client.session.database.number)
    values = {
        b"appendonly": b"yes",
        b"databases": b"16",
        b"maxclients": b"%d" % settings.connections,
        **{
            name: str(memory[field]).encode()
            for name, field in _MEMORY_SETTINGS.items()
            if field in memory
        },
        _NOTIFICATIONS: b"AKE",
        b"proto-max-bulk-len": b"%d" % settings.value_bytes,
        b"save": b"",
        b"slowlog-log-slower-than": b"%d" % (SLOW_MS * 1_000),
        b"slowlog-max-len": b"%d" % SLOW_LOG_ENTRIES_MAX,
        b"timeout": b"0",
    }
    return {name: value for name, value in values.items() if _has_setting(arguments, name)}


def _set_config(pairs: Arguments) -> Reply:
    """Accept any valid flags for keyspace notifications, which are always enabled."""
    if len(pairs) % 2:
        raise ReplyError("ERR syntax error")
    if len(pairs) > 2 or pairs[0].lower() != _NOTIFICATIONS:
        raise config_refusal("set")
    if pairs[1].strip(_NOTIFICATION_FLAGS.encode()):
        raise ReplyError(
            f"ERR CONFIG SET failed (possibly related to argument '{_NOTIFICATIONS.decode()}')"
            f" - Invalid event class character. Use '{_NOTIFICATION_FLAGS}'."
        )
    return OK


def _has_setting(arguments: Arguments, name: bytes) -> bool:
    return any(fnmatchcase(name, pattern[:128].lower()) for pattern in arguments[2:130])
