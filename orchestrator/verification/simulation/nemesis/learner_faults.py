"""Faults that test whether a cluster depends on its learners, or counts them as voters."""

from itertools import permutations
from random import Random

from .injector import FaultInjector

OUTAGES_US = (100_000, 1_000_000, 5_000_000)


def learner_outage(faults: FaultInjector, random: Random) -> bool:
    """Kill a learner, which often stays down during the next faults."""
    cluster = faults.cluster
    names = [name for name in cluster.learners if cluster.hosts[name].is_running]
    if not names:
        return False
    faults.target = name = random.choice(names)
    faults.away_until_us[name] = cluster.scheduler.now_us + random.choice(OUTAGES_US)
    cluster.kill(name)
    return True


def isolate_with_learners(faults: FaultInjector, random: Random) -> bool:
    """Let the leader reach only the learners."""
    cluster = faults.cluster
    leader = cluster.leader()
    if leader is None or not cluster.learners:
        return False
    faults.target = leader
    group = {leader, *cluster.learners}
    links = permutations(cluster.names, 2)
    faults.cut(random, {link for link in links if len(group.intersection(link)) == 1})
    return True
