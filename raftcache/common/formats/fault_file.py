"""The file in which commands list the injected faults of a local cluster."""

from pathlib import Path
from typing import Final

import msgspec

from raftcache.common.process.environment import RUN_ID_VARIABLE, read_variable

FAULT_FILE: Final = "faults.json"
"""The name of the file, beside the settings of the nodes."""


class _ProcessFault(msgspec.Struct):
    state: str
    names: list[str]


class _FaultList(msgspec.Struct):
    processes: list[_ProcessFault]


class _StoredFaults(msgspec.Struct):
    run_id: str
    faults: _FaultList


def injected_ending(node: str) -> str:
    """Return ``killed`` or ``stopped`` if a fault keeps a node down; otherwise nothing.

    Commands list a fault before they send its signal. Only a process of the cluster finds the
    file, because supervisord starts it in that folder.
    """
    try:
        stored = msgspec.json.decode(Path(FAULT_FILE).read_bytes(), type=_StoredFaults)
    except (OSError, msgspec.DecodeError):
        return ""
    if stored.run_id != read_variable(RUN_ID_VARIABLE):
        return ""
    states = (fault.state for fault in stored.faults.processes if node in fault.names)
    return next((state for state in states if state in {"killed", "stopped"}), "")
