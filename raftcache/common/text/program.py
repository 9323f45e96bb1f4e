"""The beginning of the commands that messages suggest.

Insert it when building a message. A search and replace in the finished output would also change the
user's paths and keys.
"""

import json
import os
import re
import shlex
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from itertools import chain, count
from pathlib import Path
from typing import Final

IS_INSTALLED: Final = (Path(__file__).parents[3] / "raftcache_orchestrator" / "cli").is_dir()

PROGRAM_NAME: Final = "raftcache" if IS_INSTALLED else "bin/cluster"
"""For help pages, for files, and for commands that do not act on the present cluster."""

OPTIONS_VARIABLE: Final = "RAFTCACHE_OPTIONS_OF_HINTS"
"""For nodes and gateways: a JSON object with the path for each option of their `up`."""

_SHELL_WORD: Final = r"""(?:[^\s'"]|'[^']*'|"'")+"""
_SUGGESTION: Final = (
    rf"(?m)(^|`|  |&& ){PROGRAM_NAME}(?: --(?:file|state) {_SHELL_WORD})* (?!node\b)(?=[a-z])"
)


class Program:
    """Formats as the name of the program, followed by the options that select the cluster."""

    def __init__(self, options: Mapping[str, str]) -> None:
        self.options = options
        """The options as the user has typed them."""

    def __str__(self) -> str:
        """Return the words that precede a command, quoted for a shell."""
        words = [PROGRAM_NAME]
        for option, value in self._selection().items():
            words += [f"{option}={value}"] if value.startswith("-") else [option, value]
        return shlex.join(words)

    def restate(self, text: str) -> str:
        """Put these options into the commands of a text whose author could not know them."""
        if PROGRAM_NAME not in text:
            return text
        return re.sub(_SUGGESTION, lambda found: f"{found[1]}{self} ", text)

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
            paths: dict[str, str] = json.loads(os.environ[OPTIONS_VARIABLE])
        except (KeyError, ValueError):
            return self.options
        with suppress(FileNotFoundError):  # The working directory was deleted.
            return {option: os.path.abspath(path) for option, path in paths.items()}  # noqa: PTH100
        return dict.fromkeys(paths, "PATH")


PROGRAM: Final = Program({})
"""For commands that act on the present cluster: ``f"{PROGRAM} start n1"``.

Use it only inside functions, because the cluster is unknown while modules are imported.
"""


def unused_file_name(stem: str, suffix: str) -> str:
    """Return a name for a file that a suggested command creates in the working directory."""
    numbered = (f"{stem}-{number}.{suffix}" for number in count(2))
    return next(name for name in chain([f"{stem}.{suffix}"], numbered) if not os.path.lexists(name))
