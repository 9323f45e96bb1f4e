"""Every kind of fault, by the name that profiles use, and in plain words for reports."""

from functools import partial
from typing import Final

from ..gateways.faults import GATEWAY_FAULTS
from ..world.network import isolated
from . import disk_faults as disk
from . import leader_faults as leader
from . import learner_faults as learner
from . import link_faults as link
from . import membership_faults as member
from . import process_faults as process
from . import time_faults as time
from .injector import FaultInjector, Kind, on_node

GROUPS: Final = {
    "process": {
        "kill": Kind(process.kill, "kill {}"),
        "power": Kind(process.power, "cut the power of {}"),
        "crash_at_point": Kind(process.crash_at_point, "crash {} soon"),
        "kill_all": Kind(process.kill_all, "kill all nodes"),
        "kill_majority": Kind(process.kill_majority, "kill a majority"),
        "restart_at_once": Kind(process.restart_at_once, "kill and restart {}"),
        "long_outage": Kind(process.long_outage, "kill {} for a long time"),
        "stop": Kind(process.stop, "stop {}"),
        "pause": Kind(on_node(FaultInjector.pause), "pause {}"),
        "clock_rate": Kind(process.clock_rate, "change the clock rate of {}"),
        "clock_jump": Kind(process.clock_jump, "move the clock of {} ahead"),
        "false_disconnect": Kind(
            process.false_disconnect, "tell {} falsely that its leader has ended"
        ),
    },
    "link": {
        "isolate": Kind(partial(link.partition, isolated), "isolate {}"),
        "drop_outgoing": Kind(partial(link.partition, link.drop_outgoing), "drop what {} sends"),
        "drop_incoming": Kind(partial(link.partition, link.drop_incoming), "drop what {} receives"),
        "cut_one_way": Kind(partial(link.partition, link.one_way), "cut a link in one direction"),
        "split": Kind(partial(link.partition, link.halves), "partition into two groups"),
        "bridge": Kind(
            partial(link.partition, link.bridge), "partition, with one node in both groups"
        ),
        "ring": Kind(partial(link.partition, link.ring), "cut all links but a ring"),
        "isolate_all": Kind(partial(link.partition, link.isolate_all), "isolate all nodes"),
        "cut_random_links": Kind(link.cut_random_links, "cut random links"),
        "unreliable_network": Kind(link.unreliable_network, "lose, duplicate and reorder messages"),
        "drop_message_type": Kind(link.drop_message_type, "drop one type of message"),
        "delay_message_type": Kind(link.delay_message_type, "delay one type of message"),
        "other_cluster": Kind(link.other_cluster, "send a message from another cluster"),
    },
    "leader": {"depose_leader": Kind(leader.depose_leader, "cut the leader off during writes")},
    "disk": {
        "fail_sync": Kind(disk.fail_sync, "fail an fsync of {}"),
        "fail_call": Kind(disk.fail_call, "fail a file operation of {}"),
        "fill_disk": Kind(disk.fill_disk, "fill the disk of {}"),
        "hang_disk": Kind(disk.hang_disk, "hang the disk of {}"),
        "lose_sync": Kind(disk.lose_sync, "fail an fsync of {}, then cut its power"),
        "corrupt_snapshot": Kind(disk.corrupt_snapshot, "corrupt the newest snapshot of {}"),
        "corrupt_all_snapshots": Kind(disk.corrupt_all_snapshots, "corrupt all snapshots of {}"),
        "corrupt_log": Kind(disk.corrupt_log, "corrupt the log of {}"),
    },
    "directory": {
        "swap_directories": Kind(disk.swap_directories, "give {} the files of another node"),
        "restore_old_directory": Kind(disk.restore_old_directory, "give {} its outdated files"),
    },
    "member": {
        "member_add": Kind(member.member_add, "add a node"),
        "member_remove": Kind(member.member_remove, "remove a node"),
        "member_replace": Kind(member.member_replace, "replace a node"),
        "lose_state": Kind(member.lose_state, "delete the data of {}"),
    },
    "operator": {
        "transfer": Kind(process.transfer, "transfer the leadership"),
        "snapshot": Kind(process.snapshot, "take a snapshot on {}"),
    },
}
LEASE_FAULTS: Final = {
    "suspect_leader": Kind(leader.suspect_leader, "cut off or pause the leader during reads"),
    "late_transfer": Kind(leader.late_transfer, "delay a transfer of the leadership"),
}
ADMIN_WRITES: Final = {
    "compact": Kind(process.compact, "compact the history through {}"),
    "record_backup": Kind(process.record_backup, "report a backup to {}"),
}
TIME_FAULTS: Final = {
    "sleep_all": Kind(time.sleep_all, "suspend all hosts"),
    "shut_down_all": Kind(time.shut_down_all, "kill all nodes for a long time"),
    "step_wall_clocks": Kind(time.step_wall_clocks, "set the wall clocks of all hosts"),
}
LEARNER_FAULTS: Final = {
    "learner_outage": Kind(learner.learner_outage, "kill the learner {}"),
    "isolate_with_learners": Kind(learner.isolate_with_learners, "isolate {} with the learners"),
}
GENERAL: Final = {name: kind for group in GROUPS.values() for name, kind in group.items()}
"""The kinds that are drawn with and without read leases."""
KINDS: Final = {**GENERAL, **LEASE_FAULTS, **ADMIN_WRITES, **TIME_FAULTS, **LEARNER_FAULTS}
"""The kinds that need no gateway."""
ALL_KINDS: Final = {**KINDS, **GATEWAY_FAULTS}
COMPANIONS: Final = {"restore_old_directory": ("lose_state", "lose_state")}
"""Other faults that some kinds need to have an effect."""


def label_of(action: str, target: str = "") -> str:
    """Return a fault, or the effect at a crash point, in words."""
    label = "crash {}" if action == "crash" else ALL_KINDS[action].label
    return label.format(target or ("a gateway" if action in GATEWAY_FAULTS else "a node"))
