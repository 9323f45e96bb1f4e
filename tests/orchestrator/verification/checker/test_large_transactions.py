"""Edge cases of the checker's rules for large transactions."""

import pytest

from orchestrator.verification.checker.large_transactions import (
    Observation,
    TransactionHistory,
    check_large_transactions,
)
from orchestrator.verification.checker.redis_jobs import Sent

SENT = {
    1: Sent(False, False, sent_s=10, answered_s=20, outcome="accepted"),
    2: Sent(False, False, sent_s=30, outcome="refused"),
    3: Sent(False, False, sent_s=40, outcome="unknown"),
}


@pytest.mark.parametrize(
    ("reads", "violation"),
    [
        ([(20, 0, 0, []), (10, 1, 1, [1]), (50, 1, 1, [1]), (60, 2, 2, [3])], None),
        ([(15, 1, 0, [1])], "was applied in part"),
        ([(15, 0, 0, [1])], "was applied in part"),
        ([(15, 1, 1, [])], "was applied in part"),
        ([(50, 2, 2, [1, 3])], "was applied in part"),
        ([(50, 2, 2, [2])], "was applied although it was refused"),
        ([(21, 0, 0, [])], "was lost"),
        ([(39, 2, 2, [1])], "was applied twice"),
        ([(25, 1, 1, [1]), (50, 2, 2, [1])], "was applied twice"),
    ],
)
def test_each_read_shows_whole_transactions_that_agree_with_the_replies(reads, violation):
    seen = [
        Observation(at, at, first, last, frozenset(scores)) for at, first, last, scores in reads
    ]

    found = check_large_transactions(TransactionHistory(SENT, seen))

    expected = [f"a large transaction {violation}"] if violation else []
    assert [sentence.partition(" (")[0] for sentence in found] == expected
