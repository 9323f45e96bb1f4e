"""The program of a process that interprets Lua, and what the gateway has to know of it.

A process can be ended where a thread cannot, such as inside a search for a pattern. It exchanges
``messages`` with the gateway on its standard input and output.
"""

import hashlib
from typing import Final

EXIT_NO_MEMORY: Final = 3
EXIT_FAILED_CALL: Final = 4
"""A call from Lua to Python has failed, so the state of the process is not trusted."""


def digest_of(source: bytes) -> str:
    """Return the name of a script."""
    return hashlib.sha1(source, usedforsecurity=False).hexdigest()
