"""Where the documentation is: in the clone, or inside the installed package."""

from pathlib import Path

_INSTALLED = Path(__file__).parent / "manual"
"""Only a wheel has this folder (pyproject.toml)."""


def find_page(name: str) -> str:
    """Return the path of a page such as ``docs/concepts/chaos.md``: in a clone, relative to it."""
    return str(_INSTALLED / name) if _INSTALLED.is_dir() else name
