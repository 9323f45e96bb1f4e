"""Adds decimal numbers as C does with the ``long double`` of x86, which Redis uses.

That type has a significand of 64 bits. It is calculated with exact fractions here, so that all
servers get the same digits on any processor.
"""

import math
import re
from decimal import Decimal
from fractions import Fraction
from typing import Final

TEXT_BYTES_MAX: Final = 5 * 1024 - 1
DECIMALS: Final = 17
_SIGNIFICAND_BITS: Final = 64
_UNIT_EXPONENT_MIN: Final = -16_445
"""The smallest positive number is 2 to the power of this."""
_OVERFLOW: Final = 2**16_384
_EXPONENT_MAX: Final = 40_000
"""With a larger exponent, any number of digits is out of range."""

_INFINITY: Final = re.compile(rb"[+-]?inf(inity)?", re.IGNORECASE)
_DECIMAL: Final = re.compile(rb"([+-]?)(?=\.?\d)(\d*)(?:\.(\d*))?(?:e([+-]?\d+))?", re.IGNORECASE)
_HEXADECIMAL: Final = re.compile(
    rb"([+-]?)0x(?=\.?[\da-f])([\da-f]*)(?:\.([\da-f]*))?(?:p([+-]?\d+))?", re.IGNORECASE
)


def parse(text: bytes) -> Fraction | float | None:
    """Return the number that ``strtold`` reads, or ``math.inf`` for both infinities.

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
        return math.inf if _INFINITY.fullmatch(text) else None
    power = _integer(exponent or b"0") - shift
    if not digits or abs(power) > _EXPONENT_MAX:
        return None if digits else Fraction(0)
    return _rounded((-digits if sign == b"-" else digits) * Fraction(base) ** power) or None


def add(one: Fraction | float, other: Fraction | float) -> bytes | None:
    """Return the sum with up to 17 decimals and no exponent; None: it is not finite."""
    if isinstance(one, float) or isinstance(other, float):
        return None
    total = _rounded(one + other)
    if total is None:
        return None
    scaled = round(total * 10**DECIMALS)
    digits = f"{Decimal(abs(scaled)):f}".zfill(DECIMALS + 1)
    text = f"{'-' if scaled < 0 else ''}{digits[:-DECIMALS]}.{digits[-DECIMALS:]}"
    return text.rstrip("0").rstrip(".").encode()


def _integer(digits: bytes) -> int:
    """Convert any number of digits. The limit of ``int`` for text is a setting of the process."""
    return int(Decimal(digits.decode()))


def _rounded(exact: Fraction) -> Fraction | None:
    """Return the nearest number of the type, or the even one of two; None: it is too large."""
    exponent = exact.numerator.bit_length() - exact.denominator.bit_length()
    if abs(exact) >= Fraction(2) ** exponent:
        exponent += 1
    unit = Fraction(2) ** max(exponent - _SIGNIFICAND_BITS, _UNIT_EXPONENT_MIN)
    nearest = round(exact / unit) * unit
    return nearest if abs(nearest) < _OVERFLOW else None
