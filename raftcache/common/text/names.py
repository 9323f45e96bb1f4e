"""Orders names, and formats them for sentences."""

import re
from collections.abc import Iterable
from typing import Final

CLIENTS: Final = "all clients"
"""The ``peer`` of a fault rule that affects client requests (``in``) or replies (``out``).

No node can have this name.
"""

GATEWAY = "gateway"
"""The name of the gateway among the processes of a cluster."""


def name_of(server_id: str) -> str:
    """Return the name of a node without its incarnation, as clients know it."""
    return server_id.partition("#")[0]


def natural_key(name: str) -> tuple[list[str | int], str]:
    """Return a sort key that compares digits as numbers: n2 comes before n10."""
    parts = re.split(r"([0-9]+)", name)
    return [int(part) if place % 2 else part for place, part in enumerate(parts)], name


def in_order(names: Iterable[str]) -> list[str]:
    """Return names in their natural order."""
    return sorted(names, key=natural_key)


def join_names(names: Iterable[str]) -> str:
    """Join names for a sentence: ``n1, n2 and n3``."""
    ordered = in_order(str(name) for name in names)
    if len(ordered) < 2:
        return "".join(ordered)
    return f"{', '.join(ordered[:-1])} and {ordered[-1]}"
