"""Faults of gateways and their connections, and faults of all nodes that outlast a deadline."""

from collections.abc import Callable
from functools import partial, wraps
from random import Random
from typing import Final

import msgspec

from ..nemesis.injector import FaultInjector, Inject, Kind
from ..world.io_threads import SimulatedWriter
from .client_socket import ClientSocket
from .gateway import GatewayProcess
from .node_connection import NodeConnection
from .redis_client import DEADLINE_US

DURATIONS_US: Final = (
    (50_000, 1_000_000),
    (1_000_000, 8_000_000),
    (DEADLINE_US - 800_000, DEADLINE_US + 200_000),
    (8_000_000, 25_000_000),
)
"""A fault is short, or long, or ends near the deadline of a command, or may outlast a session."""
LAGS_US: Final = ((300_000, 2_000_000), (2_000_000, 3_000_000), (4_000_000, 6_000_000))
"""Slow replies are in time for a probe, or only for a command, or for neither."""
LAG_LASTS_US: Final = (8_000_000, 40_000_000)
"""Long enough for several round trips."""
SLOW_DISK_US: Final = (100_000, 1_000_000)
BALLAST_SHARES: Final = (*(1 << power for power in range(10)), *(512,) * 4)
"""Memory is filled with values of these fractions of its size, so that hardly any is left."""


def _duration_us(random: Random) -> int:
    return random.randint(*random.choice(DURATIONS_US))


def _on_gateway(fault: Callable[[FaultInjector, Random, GatewayProcess], bool | None]) -> Inject:
    """Let a fault affect the gateway at which it is aimed, or else any gateway."""

    @wraps(fault)
    def inject(faults: FaultInjector, random: Random) -> bool | None:
        gateway = faults.aimed_at or random.choice(faults.gateways)
        faults.target = gateway.name
        return gateway.process.loop.is_alive and fault(faults, random, gateway.process)

    return inject


@_on_gateway
def stop_gateway(_faults: FaultInjector, _random: Random, process: GatewayProcess) -> None:
    """Begin a planned restart."""
    process.stop()


@_on_gateway
def kill_gateway(_faults: FaultInjector, _random: Random, process: GatewayProcess) -> None:
    """Kill a gateway; it is restarted soon."""
    process.kill()


@_on_gateway
def pause_gateway(_faults: FaultInjector, random: Random, process: GatewayProcess) -> bool:
    """Pause a gateway for a while."""
    if process.loop.is_paused:
        return False
    process.pause(_duration_us(random))
    return True


@_on_gateway
def cut_gateway(faults: FaultInjector, random: Random, process: GatewayProcess) -> None:
    """Cut a gateway off from all nodes, in one direction or in both."""
    both = (process.gateway.to_nodes, process.gateway.from_nodes)
    routes = random.choice((both, both, both[:1], both[1:]))

    def add_cuts(count: int) -> None:
        for route in routes:
            route.cuts += count

    add_cuts(1)
    faults.after(_duration_us(random), partial(add_cuts, -1))


@_on_gateway
def slow_replies(faults: FaultInjector, random: Random, process: GatewayProcess) -> bool:
    """Let the replies of all nodes take seconds."""
    route = process.gateway.from_nodes
    if route.lag_us:
        return False
    route.lag_us = random.randint(*random.choices(LAGS_US, weights=(1, 2, 1))[0])
    faults.cluster.note(f"replies to {process.gateway.name} take {route.lag_us} us")
    faults.after(random.randint(*LAG_LASTS_US), partial(setattr, route, "lag_us", 0))
    return True


@_on_gateway
def break_node_connections(_faults: FaultInjector, random: Random, process: GatewayProcess) -> bool:
    """Reset connections to the nodes, or leave them half-open."""
    sockets = [each for each in process.loop.sockets if isinstance(each, NodeConnection)]
    broken = [each for each in sockets if not each.is_broken and random.random() < 0.7]
    for connection in broken:
        connection.break_off(random.choice((0, _duration_us(random))))
    return bool(broken)


@_on_gateway
def break_client_connections(
    faults: FaultInjector, random: Random, process: GatewayProcess
) -> bool:
    """Reset connections of clients, leave them half-open at either end, or stall them first."""
    sockets = [each for each in process.loop.sockets if isinstance(each, ClientSocket)]
    broken = [each for each in sockets if each.is_open and random.random() < 0.5]
    after = faults.cluster.scheduler.after
    for socket in broken:
        socket.is_stalled |= random.random() < 0.3
        socket.is_broken |= not socket.is_stalled
        at_client_us, at_gateway_us = (random.choice((0, _duration_us(random))) for _ in range(2))
        after(at_client_us, socket.end_at_client)
        if at_gateway_us and random.random() < 0.3:
            after(at_gateway_us, partial(setattr, socket, "is_lost", True))
        else:
            after(at_gateway_us, socket.end_at_gateway)
    return bool(broken)


def outage(faults: FaultInjector, random: Random, duration_us: int = 0) -> bool:
    """Kill or pause a majority of the nodes."""
    cluster = faults.cluster
    duration_us = duration_us or _duration_us(random)
    running = [process for process in cluster.running if not process.paused]
    victims = random.sample(running, min(len(running), len(cluster.names) // 2 + 1))
    kills = random.random() < 0.5
    for process in victims:
        if kills:
            faults.away_until_us[process.name] = cluster.scheduler.now_us + duration_us
            cluster.kill(process.name)
        else:
            faults.pause(random, process.name, duration_us)
    return bool(victims)


@_on_gateway
def stop_in_outage(faults: FaultInjector, random: Random, process: GatewayProcess) -> None:
    """Stop a gateway early in an outage that ends near the deadline of the commands in flight."""
    outage(faults, random, random.randint(*DURATIONS_US[2]))
    faults.after(random.randint(0, 1_000_000), process.stop)


def slow_disks(faults: FaultInjector, random: Random) -> None:
    """Let every sync of all nodes take up to a second."""
    usual = faults.cluster.profile
    slow = msgspec.structs.replace(usual, disk_us=(random.randint(*SLOW_DISK_US),) * 2)
    duration_us = _duration_us(random)
    for process in faults.cluster.running:
        if isinstance(writer := process.storage, SimulatedWriter):
            writer.profile = slow
            faults.after(duration_us, partial(setattr, writer, "profile", usual))


def fill_all_disks(faults: FaultInjector, random: Random) -> None:
    """Leave no node any free disk space."""
    duration_us = _duration_us(random)
    for host in faults.cluster.hosts.values():
        host.disk.capacity_bytes = host.disk.used_bytes
        faults.after(duration_us, host.restore_capacity)


def fill_memory(faults: FaultInjector, random: Random) -> bool:
    """Use up the memory and the reserve of workers, with results of jobs that expire later."""
    cluster = faults.cluster
    if (leader := cluster.leader()) is None or not cluster.profile.is_full:
        return False
    ttl_ms = _duration_us(random) // 1_000

    def fill(shares: tuple[int, ...], _call: object = None) -> None:
        if shares and faults.running:
            key = f"{cluster.profile.prefix_of_jobs}result-{len(cluster.calls)}"
            value = "." * (cluster.profile.cache_bytes // shares[0])
            write = {"op": "set", "key": key, "value": value, "ttl_ms": ttl_ms}
            call = cluster.request(leader, "group", do=[write], job_write="worker")
            call.on_answer = partial(fill, shares[1:])

    fill(BALLAST_SHARES)
    return True


GATEWAY_FAULTS: Final = {
    "stop_gateway": Kind(stop_gateway, "restart {}"),
    "kill_gateway": Kind(kill_gateway, "kill {}"),
    "pause_gateway": Kind(pause_gateway, "pause {}"),
    "cut_gateway": Kind(cut_gateway, "cut {} off from the nodes"),
    "slow_replies": Kind(slow_replies, "delay the replies to {}"),
    "break_node_connections": Kind(break_node_connections, "break connections of {} to nodes"),
    "break_client_connections": Kind(break_client_connections, "break connections to {}"),
    "outage": Kind(outage, "kill or pause a majority"),
    "stop_in_outage": Kind(stop_in_outage, "restart {} in an outage"),
    "slow_disks": Kind(slow_disks, "slow all disks down"),
    "fill_all_disks": Kind(fill_all_disks, "fill all disks"),
    "fill_memory": Kind(fill_memory, "fill the memory"),
}
"""The kinds of faults that only runs with gateways have."""
