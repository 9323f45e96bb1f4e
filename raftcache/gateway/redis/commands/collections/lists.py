"""The commands for lists."""

from typing import Final

from ..command import Command

ROWS: Final[tuple[Command, ...]] = ()
