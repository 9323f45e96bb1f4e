"""The commands for sorted sets."""

from typing import Final

from ..command import Command

ROWS: Final[tuple[Command, ...]] = ()
