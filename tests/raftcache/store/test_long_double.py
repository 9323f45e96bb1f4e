"""The arithmetic of `incr_float`, compared with its definition in fractions."""

from decimal import Decimal
from fractions import Fraction
from random import Random

import pytest

from raftcache.store import long_double
from tests.support.effort import scaled

EDGES = [
    "1.18973149535723176502e4932",
    "1.18973149535723176509e4932",
    "1.8225997659412373012e-4951",
    "1.8225997659412373013e-4951",
    "3.3621031431120935063e-4932",
    str(2**64 + 1),
    str(2**64 + 3),
    f"{2**64 + 1}.{'0' * 5_000}1",
    f"0.{'0' * 5_000}1e5001",
    "-0.000000000000000004",
    "0.000003814697265625",
]


def rounded(exact):
    """Return the nearest long double; None if it is too large."""
    bits = exact.numerator.bit_length() - exact.denominator.bit_length()
    bits += abs(exact) >= Fraction(2) ** bits
    unit = Fraction(2) ** max(bits - 64, -16_445)
    nearest = round(exact / unit) * unit
    return nearest if abs(nearest) < 2**16_384 else None


def random_text(random):
    digits = random.getrandbits(random.choice([3, 64, 65, 200])) + 1
    exponent = random.choice([0, 0, -4_970, 4_900]) + random.randint(-40, 40)
    return f"{random.choice('+-')}{digits}e{exponent}"


@pytest.mark.parametrize("seed", range(scaled(10)))
def test_numbers_and_sums_are_the_nearest_of_the_type(seed):
    random, numbers = Random(seed), {}
    for text in [*EDGES, *(random_text(random) for _ in range(30))]:
        parsed, expected = long_double.parse(text.encode()), rounded(Fraction(Decimal(text)))
        assert (parsed and parsed[0] * Fraction(2) ** parsed[1]) == (expected or None), text
        if expected:
            numbers[text.encode()] = expected

    for one, number in numbers.items():
        other = random.choice([one, *random.sample(list(numbers), 2)])
        shown = long_double.add(long_double.parse(one), long_double.parse(other))
        expected = rounded(number + numbers[other])
        if expected is None:
            assert shown is None
        else:
            assert Fraction(Decimal(shown.decode())) == round(expected, 17), (one, other)
            assert len(shown) <= max(map(long_double.sum_bytes_max, (one, other)))


@pytest.mark.parametrize("text", [b"1e4933", b"9e-4952", b"1e39999", b"1e-" + b"9" * 5_000])
def test_no_power_is_computed_for_a_number_out_of_range(text, monkeypatch):
    monkeypatch.delattr(long_double, "_power_of_two")

    assert long_double.parse(text) is None
