"""Durations for people to read."""


def in_largest_unit(milliseconds: int) -> tuple[int, str]:
    """Return a duration in the largest unit of which it has at least two."""
    seconds = milliseconds // 1_000
    for unit, length in (("d", 86_400), ("h", 3_600), ("min", 60)):
        if seconds >= 2 * length:
            return seconds // length, unit
    return seconds, "s"
