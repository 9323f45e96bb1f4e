"""Faults of processes and their clocks, and requests of an operator that are safe at any time."""

from functools import partial
from itertools import count
from random import Random

from ..world.calls import SimulatedCall
from .injector import FaultInjector, on_node

CRASH_POINTS_MAX = 60
AWAY_US = 400_000
CLOCK_RATES = (500, 700, 1_300, 2_000)
CLOCK_JUMPS_MS = (50, 400, 5_000)
TIMEOUT_MS = 1_000


@on_node
def kill(faults: FaultInjector, _random: Random, name: str) -> None:
    """Kill a process; it is restarted later."""
    faults.cluster.kill(name)


@on_node
def power(faults: FaultInjector, _random: Random, name: str) -> None:
    """Cut a host's power: any part of the data that was not synced may survive."""
    faults.cluster.kill(name, power=True)


@on_node
def crash_at_point(faults: FaultInjector, random: Random, name: str) -> None:
    """Let a node crash at one of the next crash points, perhaps with a power cut."""
    process = faults.cluster.process(name)
    left = count(random.randint(1, CRASH_POINTS_MAX), -1)
    process.crashes_at = lambda _point: next(left) == 1
    process.crashes_host = random.random() < 0.5


def kill_all(faults: FaultInjector, random: Random) -> bool:
    """Kill all processes at once."""
    running = faults.cluster.running
    with_power = random.random() < 0.5
    for process in running:
        faults.cluster.kill(process.name, power=with_power)
    return bool(running)


def kill_majority(faults: FaultInjector, random: Random) -> bool:
    """Kill just enough nodes to leave no quorum."""
    voters = faults.cluster.voters
    names = [process.name for process in faults.cluster.running if process.name in voters]
    majority = len(voters) // 2 + 1
    victims = random.sample(names, min(majority, len(names)))
    with_power = random.random() < 0.5
    for name in victims:
        faults.cluster.kill(name, power=with_power)
    return bool(victims)


@on_node
def restart_at_once(faults: FaultInjector, random: Random, name: str) -> None:
    """Kill a process and restart it at once: two incarnations meet in one election timeout."""
    faults.cluster.kill(name, power=random.random() < 0.5)
    faults.after(random.randint(100, 3_000), partial(faults.start, name))


@on_node
def long_outage(faults: FaultInjector, _random: Random, name: str) -> None:
    """Kill a process for so long that the others commit many entries without it."""
    faults.away_until_us[name] = faults.cluster.scheduler.now_us + AWAY_US
    faults.cluster.kill(name)


@on_node
def stop(faults: FaultInjector, _random: Random, name: str) -> None:
    """Ask a node to stop."""
    faults.cluster.stop(name)


@on_node
def clock_rate(faults: FaultInjector, random: Random, name: str) -> None:
    """Let a node's clock run fast or slowly from now on."""
    rate = random.choice(CLOCK_RATES)
    faults.cluster.note(f"{name}: its clock runs at {rate / 1_000:g}")
    faults.cluster.hosts[name].clock_rate = rate
    faults.cluster.process(name).set_clock(rate=rate)


@on_node
def clock_jump(faults: FaultInjector, random: Random, name: str) -> None:
    """Let a node's clock jump ahead, as after a host was suspended."""
    ahead_ms = random.choice(CLOCK_JUMPS_MS)
    faults.cluster.note(f"{name}: its clock jumps {ahead_ms} ms ahead")
    faults.cluster.process(name).set_clock(jump_ms=ahead_ms)


@on_node
def false_disconnect(faults: FaultInjector, _random: Random, name: str) -> bool:
    """Report to a node that its leader has ended, though it runs: one election may follow."""
    leader = faults.cluster.leader()
    if leader is None or name == leader:
        return False
    server_id = faults.cluster.process(leader).server.server_id
    faults.cluster.note(f"{name} takes {leader} for gone")
    faults.cluster.process(name).on_peer_gone(server_id)
    return True


def transfer(faults: FaultInjector, random: Random) -> bool:
    """Ask the leader to transfer its leadership to some node, perhaps itself."""
    leader = faults.cluster.leader()
    if leader is None:
        return False
    to = random.choice(faults.cluster.names)
    call = faults.cluster.request(
        leader, "leader_transfer", admin=True, to=to, timeout_ms=TIMEOUT_MS
    )
    call.on_answer = _check_successor
    return True


def _check_successor(call: SimulatedCall) -> None:
    reply = call.reply
    is_done = not reply["ok"] or reply["to"] == reply["leader_id"]
    assert is_done, f"a transfer ended before its target led: {reply}"


@on_node
def snapshot(faults: FaultInjector, _random: Random, name: str) -> None:
    """Ask some node to take a snapshot now."""
    faults.cluster.request(name, "snapshot", admin=True, timeout_ms=TIMEOUT_MS)


@on_node
def compact(faults: FaultInjector, random: Random, name: str) -> None:
    """Ask some node to drop the history up to a recent revision."""
    to = max(1, faults.cluster.checks.newest_rev - random.randrange(8))
    faults.cluster.request(name, "compact", admin=True, to=to, timeout_ms=TIMEOUT_MS)


@on_node
def record_backup(faults: FaultInjector, random: Random, name: str) -> None:
    """Report a backup to some node. Its time may be before that of the last backup."""
    unix_ms = random.randint(1, 2**40)
    faults.cluster.request(
        name, "record_backup", admin=True, unix_ms=unix_ms, timeout_ms=TIMEOUT_MS
    )
