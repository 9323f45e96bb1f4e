"""Fast failover when the leader's process has ended."""

import msgspec
import pytest

from orchestrator.verification.simulation.profile import CALM
from tests.support.effort import thinned
from tests.support.simulated_nodes import elected, elections

ALERT = msgspec.structs.replace(CALM, detect=1000)


@pytest.mark.parametrize("seed", thinned(range(1, 11)))
def test_a_killed_leader_is_replaced_long_before_a_timeout(seed: int) -> None:
    cluster, leader, followers = elected(seed, ALERT)
    cluster.kill(leader)

    waited_ms = cluster.run_until(lambda: cluster.leader() in followers)

    assert waited_ms < 100
    assert cluster.ask(followers[0], "set", key=b"a", value=b"1")["ok"]


def test_failover_waits_for_the_election_timeout_without_failure_detection() -> None:
    cluster, leader, followers = elected()
    cluster.kill(leader)

    assert cluster.run_until(lambda: cluster.leader() in followers) >= 100


def test_one_follower_detecting_the_dead_leader_is_enough_for_failover() -> None:
    cluster, leader, (witness, other) = elected(1, ALERT)
    cluster.network.cut({(other, leader)})
    cluster.kill(leader)

    waited_ms = cluster.run_until(lambda: cluster.leader() == witness)

    assert waited_ms <= 170, "as soon as the shortest election timeout is over"
    assert cluster.process(witness).server.raft.current_term == 2


def test_paused_leader_is_replaced_only_after_the_election_timeout() -> None:
    cluster, leader, followers = elected(1, ALERT)
    before = elections(cluster)
    cluster.pause(leader)

    cluster.run_ms(90)

    assert elections(cluster) == before
    cluster.run_until(lambda: cluster.leader() in followers)


def test_follower_crash_causes_no_election() -> None:
    cluster, leader, (follower, _) = elected(1, ALERT)
    before = elections(cluster)

    cluster.kill(follower)
    cluster.run_ms(1_000)

    assert cluster.leader() == leader
    assert elections(cluster) == before


def test_late_messages_of_a_dead_leader_do_not_delay_failover() -> None:
    cluster, leader, followers = elected(
        1, msgspec.structs.replace(ALERT, delay_us=(8_000, 12_000), detect_us=(1_000, 2_000))
    )
    call = cluster.request(leader, "set", key=b"a", value=b"1")
    cluster.run_ms(45)
    cluster.kill(leader)

    waited_ms = cluster.run_until(lambda: cluster.leader() in followers)

    assert waited_ms < 120
    assert call.done
