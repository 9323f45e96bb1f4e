"""The name of the command-line program, for messages that suggest a command."""

from pathlib import Path
from typing import Final

IS_INSTALLED: Final = (Path(__file__).parents[3] / "raftcache_orchestrator").is_dir()

PROGRAM: Final = "raftcache" if IS_INSTALLED else "bin/cluster"
"""Insert this name when building a message.

A search and replace in the finished output would also change the user's paths and keys.
"""
