"""Adds decimal numbers as C does with the ``long double`` of x86, which Redis uses.

That type has a significand of 64 bits. All steps here are exact, so that all servers get the same
digits on any processor. Numbers with thousands of digits stay ``Decimal``: the time to convert
between ``int`` and decimal text grows with the square of their length.
"""

import re
from decimal import MAX_EMAX, MAX_PREC, MIN_EMIN, ROUND_HALF_EVEN, Context, Decimal
from functools import cache, lru_cache
from typing import Final, TypeAlias

Number: TypeAlias = tuple[int, int]
"""A significand, and the power of two by which it is multiplied."""

TEXT_BYTES_MAX: Final = 5 * 1024 - 1
DECIMALS: Final = 17
_SIGNIFICAND_BITS: Final = 64
_UNIT_EXPONENT_MIN: Final = -16_445
"""The smallest positive number is 2 to the power of this."""
_BITS_MAX: Final = 16_384
"""The bits of the largest number."""
_MAGNITUDES: Final = range(-4_951, 4_933)
"""The powers of ten of the first digits of all numbers."""
_EXPONENT_DIGITS_MAX: Final = 7
"""With this many digits in the exponent, any number is out of range."""
_INFINITE: Final = (1, _BITS_MAX)

_EXACT: Final = Context(MAX_PREC, ROUND_HALF_EVEN, MIN_EMIN, MAX_EMAX)
_LAST_DECIMAL: Final = Decimal(f"1e-{DECIMALS}")

_INFINITY: Final = re.compile(rb"[+-]?inf(inity)?", re.IGNORECASE)
_DECIMAL: Final = re.compile(rb"([+-]?)(?=\.?\d)(\d*+)(?:\.(\d*+))?(?:[eE]([+-]?\d++))?")
_HEXADECIMAL: Final = re.compile(
    rb"([+-]?)0x(?=\.?[\da-f])([\da-f]*+)(?:\.([\da-f]*+))?(?:p([+-]?\d++))?", re.IGNORECASE
)


def parse(text: bytes) -> Number | None:
    """Return the number that ``strtold`` reads.

    Returns None if the text is not a number, or if the number is out of the type's range.
    """
    return None if len(text) > TEXT_BYTES_MAX else _parse(text)


@lru_cache(maxsize=64)  # A leader reads a number several times, and clients repeat theirs.
def _parse(text: bytes) -> Number | None:
    match = _DECIMAL.fullmatch(text) or _HEXADECIMAL.fullmatch(text)
    if match is None:
        return _INFINITE if _INFINITY.fullmatch(text) else None
    sign, whole, fraction, exponent = match.groups(b"")
    digits = (whole + fraction).lstrip(b"0")
    if not digits:
        return 0, 0
    power = int(exponent.lstrip(b"+-0")[:_EXPONENT_DIGITS_MAX] or 0)
    power = -power if exponent.startswith(b"-") else power
    if match.re is _DECIMAL:
        number = _from_decimal(digits, power - len(fraction))
    else:
        number = _rounded(int(digits, 16), power - 4 * len(fraction))
    if number is None or not number[0]:
        return None
    return (-number[0], number[1]) if sign == b"-" else number


def is_infinite(number: Number) -> bool:
    """Return whether a number is infinite."""
    return number == _INFINITE


def add(number: Number, other: Number) -> bytes | None:
    """Return the sum with up to 17 decimals and no exponent; None: it is not finite."""
    unit = min(number[1], other[1])
    total = _rounded((number[0] << number[1] - unit) + (other[0] << other[1] - unit), unit)
    if total is None or _INFINITE in {number, other}:
        return None
    shown = _EXACT.quantize(_EXACT.multiply(total[0], _power_of_two(total[1])), _LAST_DECIMAL)
    return f"{shown:f}".rstrip("0").rstrip(".").encode() if shown else b"0"


def sum_bytes_max(text: bytes) -> int:
    """Return the maximum length of the sum of the number in ``text`` and a number up to it."""
    if len(text) > TEXT_BYTES_MAX:
        digits = 0
    elif text.translate(None, b"+-.0123456789"):
        significand, unit = parse(text) or (0, 0)
        digits = max(0, significand.bit_length() + unit) * 30_103 // 100_000 + 1  # log10(2)
    else:
        digits = len(text.partition(b".")[0])
    return len("-1.") + digits + DECIMALS  # with a sign, a carry and the point


def _from_decimal(digits: bytes, power: int) -> Number | None:
    """Round digits without a leading zero, times a power of ten; None: that is out of range."""
    magnitude = len(digits) - 1 + power
    if magnitude not in _MAGNITUDES:
        return None
    unit = magnitude * 3_322 // 1_000 - _SIGNIFICAND_BITS - 4  # log2(10), and bits to round by
    quotient, rest = _EXACT.divmod(Decimal(f"{digits.decode()}e{power}"), _power_of_two(unit))
    return _rounded(2 * int(quotient) + bool(rest), unit - 1)


def _rounded(significand: int, unit: int) -> Number | None:
    """Return the nearest number of the type, or the even one of two; None: it is too large."""
    length = significand.bit_length()
    if not length or length + unit < _UNIT_EXPONENT_MIN:
        return 0, 0
    extra = max(length - _SIGNIFICAND_BITS, _UNIT_EXPONENT_MIN - unit)
    if extra > 0:
        is_odd = significand >> extra & 1
        significand, unit = significand + (1 << extra - 1) - 1 + is_odd >> extra, unit + extra
    return None if significand.bit_length() + unit > _BITS_MAX else (significand, unit)


def _power_of_two(exponent: int) -> Decimal:
    rest = exponent % 128
    return _EXACT.multiply(_cached_power_of_two(exponent - rest), 1 << rest)


@cache
def _cached_power_of_two(exponent: int) -> Decimal:
    if exponent < 0:
        return _EXACT.scaleb(_EXACT.power(5, -exponent), exponent)
    return _EXACT.power(2, exponent)
