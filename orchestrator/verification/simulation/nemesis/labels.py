"""Each kind of fault in plain words, for reports. ``{}`` stands for the node that it affects."""

from typing import Final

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


def label_of(action: str, target: str = "") -> str:
    """Return a fault, or the effect at a crash point, in words."""
    return LABELS[action].format(target or "a node")
