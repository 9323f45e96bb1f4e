"""A forwarded request is executed once, even if its frame is duplicated or late."""

from random import Random

from raftcache.node.retransmissions.forwarded import (
    COUNT_BITS,
    OVERTAKEN_MAX,
    PROCESSES_MAX,
    DuplicateFilter,
)
from tests.support.effort import scaled


def number(life: int, count: int) -> int:
    return life << COUNT_BITS | count


def test_duplicate_filter_accepts_each_number_once_in_any_order() -> None:
    for seed in range(scaled(20)):
        random, repeats = Random(seed), DuplicateFilter()
        senders = [(source, life) for source in ("n2#1", "n3#1") for life in (0, 7, 8)]
        next_count = dict.fromkeys(senders, 1)
        seen: set[tuple[str, int]] = set()
        for _ in range(1_000):
            source, life = sender = random.choice(senders)
            next_count[sender] += random.choice((0, 1, 1, 1, 9))
            count = max(1, next_count[sender] - random.choice((0, 0, 1, 2, 20)))
            sent = source, number(life, count)

            assert repeats.is_new(*sent) == (sent not in seen), (seed, sent)
            seen.add(sent)


def test_duplicate_filter_rejects_numbers_older_than_its_window() -> None:
    """Such a request may have been executed before."""
    repeats = DuplicateFilter()
    last = 3 * OVERTAKEN_MAX
    assert repeats.is_new("n2#1", last)

    assert not repeats.is_new("n2#1", last - OVERTAKEN_MAX - 1)
    for late in (last - OVERTAKEN_MAX, last - 1):
        assert [repeats.is_new("n2#1", late) for _ in range(2)] == [True, False]
    assert repeats.is_new("n2#1", last + OVERTAKEN_MAX)
    assert not repeats.is_new("n2#1", last - 2), "it was overtaken by too many since"
    assert repeats.is_new("n2#1", last + 1)


def test_duplicate_filter_keeps_active_senders_and_evicts_old_ones() -> None:
    repeats = DuplicateFilter()
    for life in range(5 * PROCESSES_MAX):
        assert repeats.is_new("n2#1", 1 + life)
        assert repeats.is_new("n3#1", number(life, 1))

        assert not repeats.is_new("n2#1", 1 + life)
        assert not repeats.is_new("n3#1", number(life, 1))
    assert len(repeats._seen) == PROCESSES_MAX
