"""Faults that test whether times to live count real time: sleep, reboots and wrong wall clocks."""

from random import Random

from .injector import FaultInjector
from .process_faults import kill_all

DURATIONS_MS = (5_000, 50_000, 70_000, 8 * 3_600_000)
STEPS_MS = (10_000, 3_600_000, 400 * 86_400_000)


def sleep_all(faults: FaultInjector, random: Random) -> None:
    """Suspend all hosts, with their clients and the messages under way."""
    faults.cluster.sleep(random.choice(DURATIONS_MS))


def shut_down_all(faults: FaultInjector, random: Random) -> None:
    """Kill or reboot all nodes for a long time.

    The learners and one of three or more voters may return with their wall clocks ahead.
    """
    cluster = faults.cluster
    # No message outlasts such an outage, so the nodes stay down until all are lost.
    lost_us = cluster.scheduler.now_us + cluster.profile.delay_us[1] + 2 * cluster.profile.late_us
    for name in cluster.names:
        faults.away_until_us[name] = max(lost_us, faults.away_until_us.get(name, 0))
    kill_all(faults, random)
    sleep_all(faults, random)
    minority = cluster.voters[:1] if len(cluster.voters) > 2 else []
    if random.random() < 0.5:
        for name in minority + cluster.learners:
            cluster.step_wall_clock(name, random.choice(STEPS_MS))


def step_wall_clocks(faults: FaultInjector, random: Random) -> bool:
    """Set the wall clocks of all hosts while their nodes run."""
    cluster = faults.cluster
    if not cluster.checks.time.is_known_to_all(cluster.running):
        return False
    step_ms = random.choice((1, -1)) * random.choice(STEPS_MS)
    for name in cluster.names:
        cluster.step_wall_clock(name, step_ms)
    return True
