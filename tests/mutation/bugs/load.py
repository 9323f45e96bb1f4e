"""Mistakes that keep a node's event loop busy for too long while a program fills the cache."""

from ..bug import Edit, bug

_DRIVER = "raftcache.node.raft_driver:RaftDriver"
_READS = "raftcache.node.requests.read_queue:ReadQueue"
_SNAPSHOTS = "raftcache.node.snapshots"
_RULE = "heartbeats and acknowledgements leave in time, whatever there is to do"

LOAD_BUGS = (
    bug(
        "applies long entries before it sends",
        _RULE,
        Edit(
            f"{_DRIVER}.must_send_first",
            "data_bytes_of(ready.committed) >= LONG_BYTES",
            "False",
        ),
    ),
    bug(
        "applies a whole backlog in one turn",
        _RULE,
        Edit(f"{_DRIVER}._apply_entries", "if budget.is_used_up:", "if False:"),
    ),
    bug(
        "skips the entries for which a turn had no time",
        "§5.3: each committed entry is applied, in order",
        Edit(
            "raftcache.raft.core:Raft.postpone",
            "self.state.last_applied = last_applied",
            "pass",
        ),
    ),
    bug(
        "answers all reads in one turn",
        _RULE,
        Edit(f"{_READS}._answer_group", "return left + requests[position:]", "pass"),
    ),
    bug(
        "limits an entry by its requests, whatever they do",
        _RULE,
        Edit(
            "raftcache.node.requests.log_entries:_split",
            "works = [command.work() for command in commands_of(writes)]",
            "works = [1] * len(writes)",
        ),
    ),
    bug(
        "takes all forwarded requests in one turn",
        _RULE,
        Edit(
            "raftcache.node.server:Server._take_forwarded",
            "left_bytes -= len(request.frame)",
            "pass",
        ),
    ),
    bug(
        "writes a large state again for a little log",
        "the work for snapshots is in proportion to what is written",
        Edit(
            f"{_SNAPSHOTS}.when_due:SnapshotSchedule.due_bytes",
            "max(self._setup.log_bytes, growth * newest_bytes / 2)",
            "self._setup.log_bytes",
        ),
    ),
    bug(
        "takes snapshots as fast under load as without",
        "a snapshot leaves time for writes",
        Edit(
            f"{_SNAPSHOTS}.in_progress:SnapshotThrottle.allows_slice",
            "is_idle or self._owed_bytes > 0",
            "True",
        ),
    ),
    bug(
        "examines all keys in every garbage collection",
        _RULE,
        Edit("raftcache.node.garbage_collection:GcScheduler.on_tick", "gc.freeze()", "pass"),
    ),
)
