"""Logs the start and the end of each alarm of a node."""

import logging
from collections.abc import Iterable
from typing import Final

from raftcache.alarms import code_of
from raftcache.common.formats.incidents import alarm_text

ALARM_CHECK_MS: Final = 500
"""How often a node checks its alarms while nobody asks for its status."""

_log = logging.getLogger("raftcache.node")


class AlarmLog:
    """Tracks the active alarms by code, because their messages contain numbers that change."""

    def __init__(self, node: str) -> None:
        self._node = node
        self._active: dict[str, str] = {}

    def update(self, alarms: Iterable[str]) -> None:
        """Log the alarms that have started or ended since the previous call."""
        before, self._active = self._active, {code_of(alarm): alarm for alarm in alarms}
        for code in sorted(before.keys() - self._active.keys()):
            _log.info("%s", alarm_text(self._node, code, has_started=False))
        for code in sorted(self._active.keys() - before.keys()):
            _log.warning("%s", alarm_text(self._node, self._active[code], has_started=True))
