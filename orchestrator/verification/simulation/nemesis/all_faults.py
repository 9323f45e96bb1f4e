"""Every kind of fault, by the name that profiles use."""

from typing import Final

from .disk_faults import DIRECTORY_FAULTS, DISK_FAULTS
from .injector import Kind
from .leader_faults import depose_leader
from .lease_faults import LEASE_FAULTS
from .link_faults import LINK_FAULTS
from .membership_faults import MEMBER_FAULTS
from .process_faults import OPERATOR_REQUESTS, PROCESS_FAULTS

GROUPS: Final[dict[str, dict[str, Kind]]] = {
    "process": PROCESS_FAULTS,
    "link": LINK_FAULTS,
    "leader": {"depose_leader": depose_leader},
    "disk": DISK_FAULTS,
    "directory": DIRECTORY_FAULTS,
    "member": MEMBER_FAULTS,
    "operator": OPERATOR_REQUESTS,
}
GENERAL: Final = {name: kind for group in GROUPS.values() for name, kind in group.items()}
"""The kinds that are drawn with and without read leases."""
KINDS: Final = {**GENERAL, **LEASE_FAULTS}
COMPANIONS: Final = {"restore_old_directory": ("lose_state", "lose_state")}
"""Other faults that some kinds need to have an effect."""
