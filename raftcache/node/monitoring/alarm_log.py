"""Logs the start and the end of each alarm of a node."""

import logging
from collections.abc import Iterable
from typing import Final

from ...alarms import code_of
from ...common.incidents import alarm_text

ALARM_CHECK_MS: Final = 500
"""How often a node checks its alarms while nobody asks for its status."""

_log = logging.getLogger("raftcache.node")


class AlarmLog:
    """Compares alarms by their codes, because their sentences contain numbers that change."""

    def __init__(self, node: str) -> None:
        self._node = node
        self._active: dict[str, str] = {}

    def update(self, alarms: Iterable[str]) -> None:
        """Log how the present alarms differ from the alarms of the previous call."""
        before, self._active = self._active, {code_of(alarm): alarm for alarm in alarms}
        for code in sorted(before.keys() - self._active.keys()):
            _log.info("%s", alarm_text(self._node, code, has_started=False))
        for code in sorted(self._active.keys() - before.keys()):
            _log.warning("%s", alarm_text(self._node, self._active[code], has_started=True))
