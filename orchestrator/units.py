"""Parses and formats sizes and durations with units, such as ``16MiB`` and ``50ms``."""

import re

from raftcache.common.text.sizes import format_size as format_size  # noqa: PLC0414 - exported

from .display import shorten

_DURATIONS_MS = {"ms": 1, "s": 1_000, "m": 60_000, "h": 3_600_000}
_SIZES = {
    "B": 1,
    "KiB": 1024,
    "MiB": 1024**2,
    "GiB": 1024**3,
    "TiB": 1024**4,
    "kB": 1000,
    "KB": 1000,
    "MB": 1000**2,
    "GB": 1000**3,
    "TB": 1000**4,
}
_MEANT_DURATIONS = {"ms": "ms", "mil": "ms", "s": "s", "m": "m", "h": "h"}
_MEANT_SIZES = {"b": "B", "k": "KiB", "m": "MiB", "g": "GiB", "t": "TiB"}
_NUMBER_AND_UNIT = re.compile(r"([0-9]+(?:\.[0-9]+)?) ?([A-Za-z]*)", re.ASCII)
_DIGITS_MAX = 20


def parse_duration_ms(text: str) -> int:
    """Parse a duration such as ``50ms``, ``1.5s`` or ``2m`` to milliseconds.

    Raises:
        ValueError: the text is not a duration; the message has an example.
    """
    number, unit = _split(text, "a duration such as 50ms, 2s or 5m")
    if not unit:
        raise ValueError(f"{text} of what? Write {text}ms or {text}s")
    if unit not in _DURATIONS_MS:
        raise ValueError(
            f"'{unit}' is not a unit of time; {_guess(unit, _MEANT_DURATIONS)}use ms, s, m or h"
        )
    milliseconds, rest = _multiply(number, _DURATIONS_MS[unit])
    if rest:
        raise ValueError(f"{text} is finer than a millisecond")
    return milliseconds


def parse_size_bytes(text: str) -> int:
    """Parse a size such as ``16MiB`` to bytes.

    Raises:
        ValueError: the text is not a size; the message has an example.
    """
    number, unit = _split(text, "a size such as 64KiB, 16MiB or 1GiB")
    if not unit:
        raise ValueError(f"{text} of what? Write {text}B, {text}KiB or {text}MiB")
    if unit not in _SIZES:
        raise ValueError(
            f"'{unit}' is not a unit of size; {_guess(unit, _MEANT_SIZES)}use B, KiB, MiB, GiB or"
            " TiB"
        )
    size, rest = _multiply(number, _SIZES[unit])
    if rest:
        raise ValueError(f"{text} is not a whole number of bytes")
    return size


def write_size(size: int) -> str:
    """Write a size exactly, in the largest unit of which it is a multiple."""
    for unit in ("GiB", "MiB", "KiB"):
        if size % _SIZES[unit] == 0:
            return f"{size // _SIZES[unit]}{unit}"
    return f"{size}B"


def _split(text: str, example: str) -> tuple[str, str]:
    found = _NUMBER_AND_UNIT.fullmatch(text.strip())
    if found is None or len(found[1]) > _DIGITS_MAX:
        raise ValueError(f"'{shorten(text)}' is not {example}")
    return found[1], found[2]


def _multiply(number: str, factor: int) -> tuple[int, int]:
    """Return the whole part of a product and the remainder. Floats would round ``4.1MB``."""
    whole, _, fraction = number.partition(".")
    scale: int = 10 ** len(fraction)
    return divmod(int(whole + fraction) * factor, scale)


def _guess(unit: str, meant: dict[str, str]) -> str:
    """Return a question about the unit that was probably meant; empty if there is none."""
    found = next((known for start, known in meant.items() if unit.lower().startswith(start)), None)
    return f"did you mean {found}? " if found else ""
