"""Follows the file in which the orchestrator stores the fault rules of all nodes.

No request has to reach a node for it to get its rules. So a node that starts, joins or continues
after a pause has the present rules before it handles a message.
"""

from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from raftcache.common.formats.fault_file import FAULT_FILE
from raftcache.protocol.fault_rules import DiskRule, FaultRule, StoredRules
from raftcache.transport.fault_injection import LinkFaults

from .faulty_files import FaultyFiles
from .settings_file import Settings

CHECK_MS = 50
"""How often a node that has work looks whether the file has changed."""


class _NodeRules(NamedTuple):
    """The rules of one node in one version of the file."""

    version: tuple[int, ...] = ()
    links: tuple[FaultRule, ...] = ()
    disk: DiskRule = DiskRule()


class FaultFileReader:
    """Applies the rules of this node. The file is beside the file of its settings."""

    def __init__(self, settings_path: str, settings: Settings) -> None:
        self._path = Path(settings_path).with_name(FAULT_FILE)
        self._settings = settings
        self._due_ms = 0
        self._latest = _NodeRules()
        self._applied = _NodeRules()
        self.files = FaultyFiles(lambda: self._read(is_forced=False).disk)
        """The node's disk. It follows the file from the start, before the first :meth:`renew`."""
        self.on_disk_changed: Callable[[DiskRule], None] = lambda _: None

    def renew(self, links: LinkFaults, now_ms: int, *, at_once: bool = False) -> bool:
        """Apply the rules of the file; return whether those of the links have changed."""
        if now_ms < self._due_ms and not at_once:
            return False
        self._due_ms = now_ms + CHECK_MS
        rules = self._read(is_forced=at_once)
        if rules is self._applied:
            return False
        before, self._applied = self._applied, rules
        self.files.set_bypass(is_on=rules.disk == DiskRule())
        if rules.disk != before.disk:
            self.on_disk_changed(rules.disk)
        if rules.links == before.links:
            return False
        links.replace(rules.links)
        return True

    def disk_fault(self) -> dict[str, Any]:
        """Return the rule of the disk as plain values, without those that have no effect."""
        fields = msgspec.structs.asdict(self._applied.disk)
        return {name: value for name, value in fields.items() if value}

    def _read(self, *, is_forced: bool) -> _NodeRules:
        """Return the rules, or the previous rules if the file can't be used. It is thread-safe."""
        latest = self._latest
        try:
            found = self._path.stat()
            version = (found.st_ino, found.st_ctime_ns, found.st_size)
            if version == latest.version and not is_forced:
                return latest
            stored = msgspec.json.decode(self._path.read_bytes(), type=StoredRules)
        except (OSError, msgspec.DecodeError):
            return latest
        latest = _NodeRules(version)
        if stored.run_id == self._settings.run_id:
            node = self._settings.node_id
            links = tuple(stored.rules.get(node, ()))
            latest = _NodeRules(version, links, stored.disks.get(node, DiskRule()))
        self._latest = latest
        return latest
