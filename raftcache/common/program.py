"""The name of the command line, for messages that suggest a command."""

from pathlib import Path
from typing import Final

_IS_INSTALLED: Final = (Path(__file__).parents[2] / "raftcache_orchestrator").is_dir()

PROGRAM: Final = "raftcache" if _IS_INSTALLED else "bin/cluster"
"""Messages insert it where they are written. Replacing it in finished output would also change
the paths and keys of users."""
