"""``INFO``. It shows what was fetched just before it."""

import os
import time
from typing import Final

from raftcache.gateway.redis.commands.plans import Arguments
from raftcache.gateway.redis.commands.waits import Wait
from raftcache.gateway.redis.execution.state import ClientState, GatewayState
from raftcache.gateway.redis.resp.replies import Reply, Verbatim
from raftcache.metrics import CommandCounts
from raftcache.version import __version__

REDIS_VERSION: Final = b"7.0.15"
"""The release of Redis whose replies the gateway gives. Clients choose their commands by it."""


def needs_for_info(client: ClientState, arguments: Arguments) -> Wait:
    """Require a majority, and the numbers of the cluster if they are wanted."""

    async def wait() -> None:
        await client.gateway.backend.quorum.require(client.context)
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
