"""The commands for hashes."""

from typing import Final

from ..command import Command

ROWS: Final[tuple[Command, ...]] = ()
