"""The voters never depend on a learner, and never count it in a majority."""

import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from orchestrator.verification.simulation.profile import Profile
from raftcache.raft import lease
from tests.support.simulated_nodes import ask_with_retries

pytestmark = pytest.mark.feature("learners")

HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS
LEARNERS = ["n4", "n5"]


@pytest.fixture
def cluster():
    """Return three voters and two learners with a key that lives for a day."""
    cluster = SimulatedCluster(1, Profile(learners=2, read_lease="always")).up()
    assert cluster.ask(cluster.elect(), "set", key="day", value="1", ttl_ms=DAY_MS)["ok"]
    cluster.run_ms(100)
    return cluster


def reboot(cluster, outage_ms, *, down=(), survivors=(), wrong=(), step_ms=0):
    """Reboot the hosts except for the survivors, and return the age of the key."""
    names = [name for name in cluster.names if name not in survivors]
    for name in names:
        cluster.kill(name, power=True)
    cluster.sleep(outage_ms)
    for name in wrong:
        cluster.step_wall_clock(name, step_ms)
    for name in names:
        if name not in down:
            cluster.start(name)
    reply = ask_with_retries(cluster, cluster.elect(), {"op": "get", "key": "day"})
    return DAY_MS - reply["ttl_ms"]


@pytest.mark.parametrize("down", [["n5"], LEARNERS, ["n3", *LEARNERS]])
def test_a_gap_is_measured_without_the_learners(cluster, down):
    assert reboot(cluster, HOUR_MS, down=down) == pytest.approx(HOUR_MS, abs=3_000)


@pytest.mark.parametrize("step_ms", [HOUR_MS, -HOUR_MS])
def test_the_clocks_of_learners_do_not_decide_a_gap(cluster, step_ms):
    age_ms = reboot(cluster, HOUR_MS, wrong=["n3", *LEARNERS], step_ms=step_ms)
    assert age_ms == pytest.approx(HOUR_MS, abs=3_000)


def test_keys_do_not_age_in_a_short_outage_that_a_slow_learner_survives(cluster):
    cluster.network.delays = lambda target, _data: 100_000 * (target == "n5")
    assert reboot(cluster, 30_000, survivors=["n5"]) < 3_000


def test_a_leader_gets_a_read_lease_without_the_learners(cluster):
    reboot(cluster, 0, down=LEARNERS)
    assert lease.left_us(cluster.process(cluster.leader()).server.raft.state)


def test_a_leader_that_reaches_only_learners_serves_nothing_and_steps_down(cluster):
    leader = cluster.leader()
    for name in cluster.voters:
        if name != leader:
            cluster.pause(name)

    read = cluster.request(leader, "get", key="day", timeout_ms=1_000)
    write = cluster.request(leader, "set", key="other", value="1", timeout_ms=1_000)
    cluster.run_until(lambda: read.done and write.done)

    assert (read.reply["ok"], write.reply["ok"], cluster.leader()) == (False, False, None)
