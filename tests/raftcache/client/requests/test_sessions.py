"""The numbers and the lease of a session, in virtual time."""

import random
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftcache.client.requests.sessions import (
    WINDOW,
    SequenceNumbers,
    Session,
    State,
)
from tests.support.effort import scaled


def test_ack_advances_only_over_settled_numbers():
    numbers = SequenceNumbers()
    first, second, third = numbers.allocate(1), numbers.allocate(2), numbers.allocate(1)

    second.settle()
    assert numbers.ack == 0
    first.settle()
    assert numbers.ack == 3
    third.settle()
    assert numbers.ack == 4
    numbers.allocate(0).settle()
    assert numbers.ack == 4


def test_outstanding_numbers_are_limited_to_the_window():
    numbers = SequenceNumbers()
    taken = [numbers.allocate(1) for _ in range(WINDOW)]

    assert numbers.free == 0
    assert taken[-1].numbers[0] == numbers.ack + WINDOW
    taken[1].settle()
    assert numbers.free == 0
    taken[0].settle()
    assert numbers.free == 2


def test_abandoned_sequence_numbers_are_settled():
    """An exception from a signal handler can end a call right after the allocation."""
    numbers = SequenceNumbers()

    numbers.allocate(3)

    assert numbers.ack == 3


def test_threads_without_a_lock_get_distinct_numbers_and_settle_them_all():
    numbers, taken = SequenceNumbers(), []

    def write(count):
        for _ in range(5_000):
            allocated = numbers.allocate(count)
            taken.extend(allocated.numbers)
            assert numbers.ack < allocated.numbers[0]
            allocated.settle()

    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    try:
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(write, [1, 1, 1, 3]))
    finally:
        sys.setswitchinterval(interval)

    assert sorted(taken) == list(range(1, 30_001))
    assert (numbers.ack, numbers._settled) == (30_000, {})


@pytest.mark.parametrize("seed", range(scaled(20)))
def test_ack_tracks_settled_numbers_in_any_order(seed):
    chance, numbers = random.Random(seed), SequenceNumbers()
    out = []
    settled = set()
    ack = 0
    for _ in range(2_000):
        if numbers.free and chance.random() < 0.55:
            out.append(numbers.allocate(min(numbers.free, chance.randrange(1, 40))))
        elif out:
            together = out.pop(chance.randrange(len(out)))
            settled.update(together.numbers)
            together.settle()
        assert all(together.numbers[0] > numbers.ack for together in out)
        assert numbers.ack + 1 not in settled
        assert settled.issuperset(range(ack + 1, numbers.ack + 1))
        ack = numbers.ack


def test_a_lease_is_counted_from_when_its_renewal_was_sent():
    session = Session(7, ttl_ms=900, renewed_ms=0)

    session.renewed(300)

    assert session.ends_at_ms() == 1_200
    assert session.at_risk_at_ms() == 900
    assert session.renew_at_ms() == 600


def test_late_renewal_reply_does_not_shorten_the_lease():
    session = Session(7, ttl_ms=900, renewed_ms=0)

    session.renewed(300)
    session.renewed(100)

    assert session.renewed_ms == 300


def test_a_lease_is_at_risk_before_it_is_lost():
    session = Session(7, ttl_ms=900, renewed_ms=0)

    seen = [(at, session.state(at)) for at in (0, 599, 600, 899, 900)]

    assert seen == [
        (0, State.CONNECTED),
        (599, State.CONNECTED),
        (600, State.SUSPENDED),
        (899, State.SUSPENDED),
        (900, State.LOST),
    ]


def test_lost_session_is_not_revived_by_a_late_renewal():
    session = Session(7, ttl_ms=900, renewed_ms=0)

    session.state(900)
    session.renewed(850)

    assert session.state(900) is State.LOST


def test_next_change_ms_returns_the_time_of_the_next_state_change():
    session = Session(7, ttl_ms=900, renewed_ms=0)

    assert session.next_change_ms(0) == 600
    assert session.next_change_ms(600) == 900
