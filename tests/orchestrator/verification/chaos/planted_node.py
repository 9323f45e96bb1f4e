"""A node with a planted bug, which tests start instead of a real one.

    python planted_node.py lost|stale SETTINGS.json

``lost``: every 30th write is acknowledged, and goes to another key. ``stale``: of the first 200
reads every 20th answers what the first read of its key has found.
"""

import itertools
import sys
from typing import Any

import msgspec

from raftcache.common.system.parent_watch import ParentWatch
from raftcache.node.main import main
from raftcache.store import machine
from raftcache.store.model.commands import Get, Set, SetExpiring, SetWithOptions


def replace_handler(kind: type, make: Any) -> None:
    """Execute commands of this type by another function, made from the original."""
    handlers: Any = machine._HANDLERS
    handlers[kind] = make(handlers[kind])


def plant_lost_write() -> None:
    """Lose writes when they are applied: the same on every node, so that their states agree."""
    numbers = itertools.count(1)

    def set_elsewhere(original: Any) -> Any:
        def execute(context: Any, command: Any) -> Any:
            if next(numbers) % 30 == 0:
                command = msgspec.structs.replace(command, key=b"elsewhere")
            return original(context, command)

        return execute

    for kind in (Set, SetExpiring, SetWithOptions):
        replace_handler(kind, set_elsewhere)


def plant_stale_read() -> None:
    """Sometimes answer from a cache that is never invalidated."""
    numbers = itertools.count(1)
    cached: dict[bytes, Any] = {}

    def get_stale(original: Any) -> Any:
        def execute(context: Any, query: Any) -> Any:
            found = original(context, query)
            first = cached.setdefault(query.key, found)
            number = next(numbers)
            return first if number <= 200 and number % 20 == 0 else found

        return execute

    replace_handler(Get, get_stale)


if __name__ == "__main__":
    watch = ParentWatch()
    {"lost": plant_lost_write, "stale": plant_stale_read}[sys.argv[1]]()
    sys.exit(main(sys.argv[2:], watch))
