"""The score tree returns each score exactly as it was stored."""

import random
from math import inf, isnan

from raftcache.store.collections.scores import element_by_score, pack_score, scores_in, unpack_score


def test_scores_of_any_sign_are_decoded_bit_for_bit():
    rng = random.Random(0)
    edges = [0.0, -0.0, inf, -inf, 5e-324, -5e-324, 1.7976931348623157e308, -0.1]
    drawn = [unpack_score(rng.randbytes(8)) for _ in range(1_000)]
    packed = [pack_score(score) for score in edges + drawn if not isnan(score)]
    elements = [element_by_score(rng.randbytes(rng.randrange(3)), value) for value in packed]

    scores = scores_in([key for key, _ in elements], [value for _, value in elements])

    assert list(map(pack_score, scores)) == packed
    assert scores_in([], []) == []
