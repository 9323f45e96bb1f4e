"""The oldest node release that this release supports, and the upgrade path to it."""

import re
from typing import Final

OLDEST_NODE_RELEASE: Final = "0.3.0"
OLDEST_COMMAND_VERSION: Final = 7
"""The newest command version that a node of ``OLDEST_NODE_RELEASE`` can read."""
UPGRADE_PATH: Final = (
    f"nodes older than {OLDEST_NODE_RELEASE} are not supported: upgrade them one release at a "
    "time, or stop all nodes and start them with the new release (see docs/operate/upgrade.md)"
)


def is_too_old(build: str) -> bool:
    """Return whether a build such as ``0.2.0+5d41402a`` is unsupported. False if it is unknown."""
    numbers = _release_numbers(build)
    return bool(numbers) and numbers < _release_numbers(OLDEST_NODE_RELEASE)


def _release_numbers(build: str) -> tuple[int, ...]:
    match = re.match(r"(\d+)\.(\d+)\.(\d+)", build)
    return tuple(map(int, match.groups())) if match else ()
