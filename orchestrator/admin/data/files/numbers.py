"""Reads a time to live in the number formats of spreadsheets, whatever their locale is."""

import re
from decimal import Decimal
from typing import Final

_FULL_WIDTH_DIGITS: Final = "".join(map(chr, range(0xFF10, 0xFF1A)))
_TO_ASCII: Final = str.maketrans(f"{_FULL_WIDTH_DIGITS}\u00a0\u202f\u2019", "0123456789  '")
"""Also converts the no-break spaces and the apostrophe that separate thousands."""
_AMBIGUOUS: Final = re.compile(r"[1-9][0-9]{0,2}[.,][0-9]{3}")
_UNGROUPED: Final = re.compile(r"[0-9]+(?:[.,][0-9]+)?(?:[Ee][+-]?[0-9]{1,2})?")
_GROUPED: Final = re.compile(
    r"[1-9][0-9]{0,2}(?P<separator>[.,' ])[0-9]{3}(?:(?P=separator)[0-9]{3})*"
    r"(?:(?!(?P=separator))[.,][0-9]+)?"
)


def plain_number(text: str, unit: str) -> str | None:
    """Return a number such as ``3.6E+03`` or ``3 600,00`` as ``3600``; None for other text.

    Raises:
        ValueError: the number has different values in different locales.
    """
    text = text.translate(_TO_ASCII).strip().removeprefix("+")
    refuse_ambiguous(text, unit)
    if grouped := _GROUPED.fullmatch(text):
        text = text.replace(grouped["separator"], "")
    if not _UNGROUPED.fullmatch(text):
        return None
    return f"{Decimal(text.replace(',', '.')):f}"


def refuse_ambiguous(text: str, unit: str) -> None:
    """Raise ``ValueError`` for a number such as ``3,600``, which is either 3600 or 3.6."""
    if _AMBIGUOUS.fullmatch(text):
        whole, separator, rest = text[:-4], text[-4], text[-3:]
        fraction = f", or {whole}.{rest}s for the fraction" if unit == "s" else ""
        raise ValueError(
            f"the time to live {text} is ambiguous, because {separator!r} separates thousands in "
            f"some countries and decimals in others: write {whole}{rest}{fraction}"
        )
