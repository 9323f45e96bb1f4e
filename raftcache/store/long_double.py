"""Adds decimal numbers as C does with the ``long double`` of x86, which Redis uses.

That type has a significand of 64 bits. It is calculated with exact fractions here, so that all
servers get the same digits on any processor.
"""

import re
from typing import Final, TypeAlias

Ratio: TypeAlias = tuple[int, int]
"""A numerator and a denominator, which is 0 for infinity. ``Fraction`` is several times slower."""

TEXT_BYTES_MAX: Final = 5 * 1024 - 1
DECIMALS: Final = 17
_SIGNIFICAND_BITS: Final = 64
_UNIT_EXPONENT_MIN: Final = -16_445
"""The smallest positive number is 2 to the power of this."""
_BITS_MAX: Final = 16_384
"""The bits of the largest number."""
_EXPONENT_MAX: Final = 40_000
"""With a larger exponent, any number of digits is out of range."""
_DIGITS_AT_ONCE: Final = 600
"""A setting of the process limits the digits that ``int`` converts, but to no less than 640."""
_ONE_PART: Final[int] = 10**_DIGITS_AT_ONCE

_INFINITY: Final = re.compile(rb"[+-]?inf(inity)?", re.IGNORECASE)
_DECIMAL: Final = re.compile(rb"([+-]?)(?=\.?\d)(\d*)(?:\.(\d*))?(?:e([+-]?\d+))?", re.IGNORECASE)
_HEXADECIMAL: Final = re.compile(
    rb"([+-]?)0x(?=\.?[\da-f])([\da-f]*)(?:\.([\da-f]*))?(?:p([+-]?\d+))?", re.IGNORECASE
)


def parse(text: bytes) -> Ratio | None:
    """Return the number that ``strtold`` reads.

    None: the text is no number, or one that is too large or too small for the type.
    """
    if len(text) > TEXT_BYTES_MAX:
        return None
    if match := _DECIMAL.fullmatch(text):
        sign, whole, fraction, exponent = match.groups(b"")
        digits, base, shift = _integer(whole + fraction), 10, len(fraction)
    elif match := _HEXADECIMAL.fullmatch(text):
        sign, whole, fraction, exponent = match.groups(b"")
        digits, base, shift = int(whole + fraction, 16), 2, 4 * len(fraction)
    else:
        return (1, 0) if _INFINITY.fullmatch(text) else None
    power = _integer(exponent.lstrip(b"+-")) * (-1 if exponent.startswith(b"-") else 1) - shift
    if not digits or abs(power) > _EXPONENT_MAX:
        return None if digits else (0, 1)
    digits = -digits if sign == b"-" else digits
    number = _rounded(digits * base ** max(0, power), base ** max(0, -power))
    return number if number and number[0] else None


def add(one: Ratio, other: Ratio) -> bytes | None:
    """Return the sum with up to 17 decimals and no exponent; None: it is not finite."""
    denominator = one[1] * other[1]
    total = _rounded(one[0] * other[1] + other[0] * one[1], denominator) if denominator else None
    if total is None:
        return None
    scaled = _nearest(total[0] * 10**DECIMALS, total[1])
    digits = _digits(abs(scaled)).zfill(DECIMALS + 1)
    text = f"{'-' if scaled < 0 else ''}{digits[:-DECIMALS]}.{digits[-DECIMALS:]}"
    return text.rstrip("0").rstrip(".").encode()


def _integer(digits: bytes) -> int:
    high, low = digits[:-_DIGITS_AT_ONCE], digits[-_DIGITS_AT_ONCE:]
    return (_integer(high) * _ONE_PART if high else 0) + int(low or b"0")


def _digits(number: int) -> str:
    high, low = divmod(number, _ONE_PART)
    return _digits(high) + str(low).zfill(_DIGITS_AT_ONCE) if high else str(low)


def _rounded(numerator: int, denominator: int) -> Ratio | None:
    """Return the nearest number of the type; None: it is too large."""
    bits = numerator.bit_length() - denominator.bit_length()
    if abs(numerator) << max(0, -bits) >= denominator << max(0, bits):
        bits += 1
    unit = max(bits - _SIGNIFICAND_BITS, _UNIT_EXPONENT_MIN)
    up, down = max(0, unit), max(0, -unit)
    significand = _nearest(numerator << down, denominator << up)
    return None if significand.bit_length() + unit > _BITS_MAX else (significand << up, 1 << down)


def _nearest(numerator: int, denominator: int) -> int:
    """Return the integer that is nearest to the quotient, or the even one of two."""
    quotient, rest = divmod(numerator, denominator)
    return quotient + (2 * rest + quotient % 2 > denominator)
