"""Mistakes that let the disk space or the memory of a node grow beyond its formula."""

from ..bug import Edit, bug

_FLOW_CONTROL = "raftcache.node.snapshots.flow_control:FlowControl"

BOUND_BUGS = (
    bug(
        "never slows writers down",
        "the log grows no faster than snapshots are written",
        Edit(f"{_FLOW_CONTROL}.update", "node.raft.state.room_bytes = room", "pass"),
    ),
    bug(
        "keeps in memory all entries that a follower lacks",
        "the log in memory is bounded with any node down",
        Edit(
            "raftcache.node.snapshots.take:Snapshots._trim_log",
            "self.log.held_bytes_max = held_bytes",
            "self.log.held_bytes_max = 2**40",
        ),
    ),
    bug(
        "removes no older snapshot when its disk is full",
        "a node whose disk is full frees what it can",
        Edit(f"{_FLOW_CONTROL}._make_room", "self._disk.free_oldest()", "pass"),
    ),
    bug(
        "never frees applied entries in memory",
        "the log in memory is bounded",
        Edit(
            "raftcache.node.snapshots.log_trim:LogTrimmer._cut", "self._raft.compact(index)", "pass"
        ),
    ),
)
