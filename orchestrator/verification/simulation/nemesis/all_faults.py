"""Every kind of fault, by the name that profiles use, and in plain words for reports."""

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
LABELS: Final = {
    "kill": "kill {}",
    "crash": "crash {}",
    "power": "cut the power of {}",
    "crash_at_point": "crash {} soon",
    "kill_all": "kill all nodes",
    "kill_majority": "kill a majority",
    "restart_at_once": "kill and restart {}",
    "long_outage": "kill {} for a long time",
    "stop": "stop {}",
    "pause": "pause {}",
    "clock_rate": "change the clock rate of {}",
    "clock_jump": "move the clock of {} ahead",
    "false_disconnect": "tell {} falsely that its leader has ended",
    "isolate": "isolate {}",
    "drop_outgoing": "drop what {} sends",
    "drop_incoming": "drop what {} receives",
    "cut_one_way": "cut a link in one direction",
    "split": "partition into two groups",
    "bridge": "partition, with one node in both groups",
    "ring": "cut all links but a ring",
    "isolate_all": "isolate all nodes",
    "cut_random_links": "cut random links",
    "unreliable_network": "lose, duplicate and reorder messages",
    "drop_message_type": "drop one type of message",
    "delay_message_type": "delay one type of message",
    "other_cluster": "send a message from another cluster",
    "depose_leader": "cut the leader off during writes",
    "suspect_leader": "cut off or pause the leader during reads",
    "late_transfer": "delay a transfer of the leadership",
    "fail_sync": "fail an fsync of {}",
    "fail_call": "fail a file operation of {}",
    "fill_disk": "fill the disk of {}",
    "hang_disk": "hang the disk of {}",
    "lose_sync": "fail an fsync of {}, then cut its power",
    "corrupt_snapshot": "corrupt the newest snapshot of {}",
    "corrupt_all_snapshots": "corrupt all snapshots of {}",
    "corrupt_log": "corrupt the log of {}",
    "swap_directories": "give {} the files of another node",
    "restore_old_directory": "give {} its outdated files",
    "member_add": "add a node",
    "member_remove": "remove a node",
    "member_replace": "replace a node",
    "lose_state": "delete the data of {}",
    "transfer": "transfer the leadership",
    "snapshot": "take a snapshot on {}",
}
"""``{}`` stands for the node that the fault affects."""


def label_of(action: str, target: str = "") -> str:
    """Return a fault, or the effect at a crash point, in words."""
    return LABELS[action].format(target or "a node")
