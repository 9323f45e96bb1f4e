"""The beginning of the commands that messages suggest.

Insert it when building a message. A search and replace in the finished output would also change the
user's paths and keys.
"""

import json
import os
import shlex
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

IS_INSTALLED: Final = (Path(__file__).parents[3] / "raftcache_orchestrator").is_dir()

PROGRAM_NAME: Final = "raftcache" if IS_INSTALLED else "bin/cluster"
"""For help pages, for files, and for commands that do not act on the present cluster."""

NODE_VARIABLE: Final = "RAFTCACHE_HINTS_OF_NODES"
GATEWAY_VARIABLE: Final = "RAFTCACHE_HINTS_OF_GATEWAY"
"""Like :data:`NODE_VARIABLE`, it has a JSON object with the path for each option."""


class Program:
    """Formats as the name of the program, followed by the options that select the cluster."""

    def __init__(self) -> None:
        self.options: Mapping[str, str] = {}
        """The options as the user has typed them."""
        self.variable = GATEWAY_VARIABLE
        """If this variable is set, it replaces the options, because no user has typed them."""

    def __str__(self) -> str:
        """Return the words that precede a command, quoted for a shell."""
        words = [PROGRAM_NAME]
        for option, value in self._selection().items():
            words += [f"{option}={value}"] if value.startswith("-") else [option, value]
        return shlex.join(words)

    @contextmanager
    def selecting(self, options: Mapping[str, str]) -> Iterator[None]:
        """Include these options in the messages that this process builds during a block."""
        self.options = options
        try:
            yield
        finally:
            self.options = {}

    def _selection(self) -> Mapping[str, str]:
        """Return the options. Inherited paths are relative, so that a folder can be renamed."""
        try:
            paths: dict[str, str] = json.loads(os.environ[self.variable])
        except (KeyError, ValueError):
            return self.options
        with suppress(FileNotFoundError):  # The working directory was deleted.
            return {option: os.path.abspath(path) for option, path in paths.items()}  # noqa: PTH100
        return dict.fromkeys(paths, "PATH")


PROGRAM: Final = Program()
"""For commands that act on the present cluster: ``f"{PROGRAM} start n1"``.

Use it only inside functions, because the cluster is unknown while modules are imported.
"""
