"""The program of a process that interprets Lua, and what the gateway has to know of it.

A process can be ended where a thread cannot, such as inside a search for a pattern. It reads
messages from its standard input and writes messages to its standard output: each is its length in
``LENGTH_BYTES``, and a list in MessagePack.

    gateway                         process
    [source, keys, arguments]  ->                        without keys, it is only compiled
                               <-   ["call", arguments]  any number of times
    [reply]                    ->
                               <-   ["delete", names]    keys that exist (``calls``)
                               <-   ["log", text]        a few times
                               <-   ["done", reply]

A reply that MessagePack has no type for is a map with one key, as in Lua: ``ok``, ``err``, ``map``,
``set``, ``double``, ``big_number`` or ``verbatim_string``.
"""

import hashlib
from typing import Any, Final

import msgspec

CPU_SECONDS: Final = 1.0
"""The processor time after which a script is stopped. A busy host does not shorten it."""
MEMORY_BYTES: Final = 64 << 20
"""The memory that a script may hold. Its garbage does not count."""
EXIT_NO_MEMORY: Final = 3
EXIT_FAILED_CALL: Final = 4
"""A call from Lua to Python has failed, so the state of the process is not trusted."""
LENGTH_BYTES: Final = 4


def framed(*message: Any) -> bytes:
    """Return a message with its length."""
    data = msgspec.msgpack.encode(message)
    return len(data).to_bytes(LENGTH_BYTES) + data


def digest_of(source: bytes) -> str:
    """Return the name of a script."""
    return hashlib.sha1(source, usedforsecurity=False).hexdigest()
