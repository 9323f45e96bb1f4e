"""Follows the file in which the orchestrator stores the fault rules of all nodes.

No request has to reach a node for it to get its rules. So a node that starts, joins or continues
after a pause has the present rules before it handles a message.
"""

from pathlib import Path

import msgspec

from raftcache.common.formats.fault_file import FAULT_FILE
from raftcache.protocol.fault_rules import FaultRule, StoredRules
from raftcache.transport.fault_injection import LinkFaults

from .settings_file import Settings

CHECK_MS = 50
"""How often a node that has work looks whether the file has changed."""


class FaultFile:
    """Gives ``faults`` the rules of this node. The file is beside the file of its settings."""

    def __init__(self, settings_path: str, settings: Settings, faults: LinkFaults) -> None:
        self._path = Path(settings_path).with_name(FAULT_FILE)
        self._settings = settings
        self._faults = faults
        self._due_ms = 0
        self._rules: list[FaultRule] = []
        self._version: tuple[int, ...] = ()

    def renew(self, now_ms: int, *, at_once: bool = False) -> bool:
        """Apply the rules of the file if they have changed; return whether they have."""
        if now_ms < self._due_ms and not at_once:
            return False
        self._due_ms = now_ms + CHECK_MS
        rules = self._read(is_forced=at_once)
        if rules == self._rules:
            return False
        self._rules = rules
        self._faults.replace(rules)
        return True

    def _read(self, *, is_forced: bool) -> list[FaultRule]:
        """Return the rules of this node; the previous rules if the file can't be used."""
        try:
            found = self._path.stat()
            version = (found.st_ino, found.st_ctime_ns, found.st_size)
            if version == self._version and not is_forced:
                return self._rules
            stored = msgspec.json.decode(self._path.read_bytes(), type=StoredRules)
        except (OSError, msgspec.DecodeError):
            return self._rules
        self._version = version
        is_current = stored.run_id == self._settings.run_id
        return stored.rules.get(self._settings.node_id, []) if is_current else []
