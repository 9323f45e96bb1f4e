"""Replaces the clocks, randomness and sockets of the gateway and its client during a run.

Only the product's own references are replaced. So ``time``, ``random`` and ``secrets`` stay as they
are for all other code in the process. A profile may also shrink the limits for input, so that
ordinary jobs overload a gateway.
"""

import asyncio
import dataclasses
import logging
import random
import secrets
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from types import SimpleNamespace
from typing import Any, Final

from raftcache.client.connections.shared.connection import Connection
from raftcache.client.connections.shared.zmq_context import ZmqContext
from raftcache.client.requests.members import client_name
from raftcache.common.system import clocks, tcp_keepalive, tcp_state
from raftcache.gateway.redis import limits
from raftcache.gateway.redis.connections import connection, total_memory

from ..cluster import SimulatedCluster
from .client_socket import NEVER
from .event_loop import monotonic_seconds
from .gateway import GatewayProcess
from .node_connection import NodeConnection

_MODULES: Final = (
    "raftcache.gateway.",
    "raftcache.client.",
    "raftcache.common.system.tcp_keepalive",
)
"""The names of the modules whose references are replaced begin like this."""
_INPUT_LIMITS: Final = {
    "SMALL_INPUT_BYTES": (limits, 1),
    "READ_BYTES": (connection, 2),
    "TRAFFIC_BYTES": (total_memory, 2),
    "TURN_BYTES": (limits, 3),
    "BACKLOG_BYTES_MAX": (limits, 4),
    "RESERVE_COMMAND_BYTES_MAX": (limits, 6),
    "RESERVE_BYTES": (limits, 8),
    "CONNECTIONS_BYTES_MAX": (limits, 16),
}
"""The limits that a profile can shrink: their modules, and multiples of ``small_input_bytes``."""


def replaced(cluster: SimulatedCluster, processes: Callable[[], list[GatewayProcess]]) -> ExitStack:
    """Return a context in which the gateways' ``processes`` use the world of a cluster."""

    def running() -> GatewayProcess:
        return next(each for each in processes() if each.loop is asyncio.get_running_loop())

    pairs = (*_clocks(cluster), *_randomness(cluster), *_sockets(running))
    references = list(_references())
    changes: list[tuple[object, str, object]] = []
    for original, substitute in pairs:
        places = [(owner, name) for owner, name, value in references if value is original]
        assert places, f"the simulator replaces {original!r}, which the gateway no longer uses"
        changes += [(owner, name, substitute) for owner, name in places]
    unit = cluster.profile.small_input_bytes
    for limit, (module, factor) in _INPUT_LIMITS.items():
        original = getattr(module, limit)  # So a limit can't be renamed unnoticed.
        owners = [owner for owner, name, value in references if (name, value) == (limit, original)]
        changes += [(owner, limit, unit * factor) for owner in owners if unit]
    log = logging.getLogger("raftcache")
    changes += [
        (ZmqContext, "started", lambda _: None),
        (log, "handlers", [_TraceHandler(running)]),
        (log, "propagate", False),
    ]
    stack = ExitStack()
    for owner, name, substitute in changes:
        stack.callback(setattr, owner, name, getattr(owner, name))
        setattr(owner, name, substitute)
    return stack


def _references() -> Iterator[tuple[object, str, object]]:
    """Yield the owner, name and value of the product's globals and default factories."""
    for module_name, module in list(sys.modules.items()):
        for name, value in vars(module).items() if module_name.startswith(_MODULES) else ():
            yield module, name, value
            if isinstance(value, type) and dataclasses.is_dataclass(value):
                # The generated constructor has each `default_factory` in its closure.
                for cell in getattr(vars(value).get("__init__"), "__closure__", None) or ():
                    yield cell, "cell_contents", cell.cell_contents


def _clocks(cluster: SimulatedCluster) -> Iterator[tuple[object, object]]:
    scheduler = cluster.scheduler
    module = SimpleNamespace(
        monotonic=lambda: monotonic_seconds(scheduler),
        time=lambda: scheduler.true_us / 1e6,
        time_ns=lambda: scheduler.true_us * 1_000,
    )
    yield time, module
    yield time.monotonic, module.monotonic
    yield clocks.monotonic_s, module.monotonic
    yield clocks.since_boot_s, module.time


def _randomness(cluster: SimulatedCluster) -> Iterator[tuple[object, object]]:
    source = random.Random(f"{cluster.seed}/gateways/randomness")
    tokens = SimpleNamespace(
        token_hex=lambda size: source.randbytes(size).hex(), randbelow=source.randrange
    )
    yield random, source
    yield random.Random, lambda: random.Random(source.random())
    yield secrets, tokens
    yield client_name, lambda: "gateway"  # It has the name of the host, and the process ID.


def _sockets(running: Callable[[], GatewayProcess]) -> Iterator[tuple[object, Any]]:
    yield Connection, lambda _context, endpoint, **_: NodeConnection(running(), endpoint)
    yield tcp_state.unsent_in_kernel, lambda socket: socket.unsent_bytes
    yield tcp_state.has_ended, lambda socket: socket.was_reset
    yield tcp_state.peer_has_closed, lambda number: running().loop.sockets[number].closed_us < NEVER
    yield tcp_keepalive.is_lost, lambda socket: socket.is_lost


class _TraceHandler(logging.Handler):
    """Adds the gateways' log to the trace. A gateway logs the exceptions that it survives."""

    def __init__(self, running: Callable[[], GatewayProcess]) -> None:
        super().__init__(logging.WARNING)
        self._running = running

    def emit(self, record: logging.LogRecord) -> None:
        if record.name != "raftcache.node" and (process := self._running()).loop.is_alive:
            process.cluster.record.message(f"{process.gateway.name} logs: {record.getMessage()}")
            if record.exc_info:
                process.loop.call_soon(_raise, record.exc_info[1])


def _raise(error: BaseException | None) -> None:
    raise RuntimeError(f"a gateway has logged {error!r}") from error
