"""Reads RESULTS.md."""

from pathlib import Path

PAGE = Path(__file__).parent / "RESULTS.md"


def noted_tests() -> dict[str, str]:
    """Return the test that noticed each bug when RESULTS.md was written, by the bug's name."""
    rows = (line.strip("| ").split(" | ") for line in PAGE.read_text().splitlines()[2:])
    return {row[0]: row[-1].strip("`") for row in rows if "::" in row[-1]}
