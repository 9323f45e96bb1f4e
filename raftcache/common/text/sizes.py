"""Formats numbers of bytes for messages."""

from typing import Final

_UNITS: Final = {"GiB": 1 << 30, "MiB": 1 << 20, "KiB": 1 << 10}


def format_size(size: int) -> str:
    """Format a size in the largest unit that is not larger than it."""
    for unit, unit_bytes in _UNITS.items():
        if size >= unit_bytes:
            return f"{size / unit_bytes:.1f}".removesuffix(".0") + unit
    return f"{size}B"
