"""Writes wait for a follower that catches up only while its recent rate is high enough."""

import pytest

from raftcache.node.snapshots.flow_control import FOLLOWER_BYTES_PER_MS_MIN, TRIAL_MS, _FollowerRate
from raftcache.node.snapshots.send import Position

pytestmark = pytest.mark.feature("failover")


def receive(rate: _FollowerRate, *, worth_ms: int, taken_ms: int) -> None:
    """Let the follower receive what takes ``worth_ms`` at the minimum rate."""
    offset = rate.position.offset + worth_ms * FOLLOWER_BYTES_PER_MS_MIN
    rate.advance(rate.position._replace(offset=offset), None, rate.seen_ms + taken_ms)


@pytest.fixture
def rate():
    return _FollowerRate(Position(after=1, offset=0, is_receiving=True), seen_ms=0)


def test_a_fast_start_excuses_only_a_limited_pause(rate):
    receive(rate, worth_ms=100 * TRIAL_MS, taken_ms=1_000)

    receive(rate, worth_ms=0, taken_ms=TRIAL_MS)
    assert rate.is_fast
    receive(rate, worth_ms=0, taken_ms=1)
    assert not rate.is_fast


def test_a_long_pause_is_made_up_for_in_a_limited_time(rate):
    receive(rate, worth_ms=0, taken_ms=100 * TRIAL_MS)

    receive(rate, worth_ms=TRIAL_MS, taken_ms=1)
    assert not rate.is_fast
    receive(rate, worth_ms=2, taken_ms=1)
    assert rate.is_fast
