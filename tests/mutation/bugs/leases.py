"""Mistakes of read leases: each breaks a step of the argument in docs/internals/raft.md."""

from ..bug import Edit, bug

_LEASE = "raftcache.raft.lease"

LEASE_BUGS = (
    bug(
        "counts a read lease from the end of its round",
        "step 1: a lease counts from before its round was sent",
        Edit(
            f"{_LEASE}:on_round_confirmed",
            "lease.asked_us + USABLE_US",
            "state.now_us + USABLE_US",
        ),
    ),
    bug(
        "takes a read lease before its round is confirmed",
        "step 1: a lease needs the answers of a majority",
        Edit(
            f"{_LEASE}:left_us",
            "state.lease.until_us",
            "state.lease.until_us if state.lease.asked_us is None "
            "else state.lease.asked_us + USABLE_US",
        ),
    ),
    bug(
        "uses a read lease for as long as it leads",
        "step 1: a lease ends by the clock",
        Edit(f"{_LEASE}:left_us", "0", "min(1, state.lease.until_us)"),
    ),
    bug(
        "uses a read lease as if all clocks ran equally fast",
        "step 1: the leader relies on less than was promised",
        Edit(f"{_LEASE}:on_round_confirmed", "USABLE_US", "LEASE_US"),
    ),
    bug(
        "relies on a node that has named no clock",
        "step 2: all voters are known to make promises",
        Edit(
            "raftcache.node.leadership.read_lease:LeasePolicy._objection",
            "clock_id == NO_CLOCK",
            "False",
        ),
    ),
    bug(
        "votes during a read lease",
        "step 3: a server sends no vote until its promise ends",
        Edit(f"{_LEASE}:send_vote", "is_bound(state, transfer=transfer)", "False"),
    ),
    bug(
        "counts its own vote during a read lease",
        "step 3: nor does its own vote count",
        Edit(
            "raftcache.raft.election:rule_count_votes",
            "lease.is_bound(state, transfer=state.transfer_election)",
            "False",
        ),
    ),
    bug(
        "forgets a read lease when its leader is reported dead",
        "step 3: only the clock ends a promise",
        Edit(
            "raftcache.raft.roles:lose_leader",
            "state.leader_id = None",
            "state.leader_id, state.promise.until_us = None, 0",
        ),
    ),
    bug(
        "forgets a read lease when it restarts",
        "step 3: a process begins with a promise",
        Edit(
            "raftcache.raft.core:Raft.honour_earlier_promise", "lease.promise(self.state)", "pass"
        ),
    ),
    bug(
        "keeps its read lease when it steps down",
        "step 4: a lease ends with the leadership",
        Edit("raftcache.raft.roles:_clear_leader_state", "state.lease = Lease()", "pass"),
    ),
    bug(
        "keeps its read lease when the configuration changes",
        "step 5: a lease ends with each new configuration",
        Edit("raftcache.raft.membership:_append", "lease.end(state)", "pass"),
    ),
    bug(
        "keeps its read lease when it sends TimeoutNow",
        "step 6: the election of a transfer waits for no promise",
        Edit(f"{_LEASE}:give_up", "end(state)", "pass"),
    ),
    bug(
        "takes a read lease again after a transfer has failed",
        "step 6: TimeoutNow may arrive at any time",
        Edit(
            "raftcache.raft.transfer:on_tick",
            "state.transfer_target = None",
            "state.transfer_target, state.lease.is_given_up = None, False",
        ),
    ),
    bug(
        "checks its read lease by the time at which the turn began",
        "step 7: the clock is read after the request has arrived",
        Edit(
            "raftcache.node.server:Server._replicate",
            "self._now_us()",
            "self.now_ms * 1_000",
        ),
    ),
    bug(
        "reads under a read lease at an index that is too old",
        "step 7: the read index is the commit index of that moment",
        Edit(
            "raftcache.raft.read_index:rule_use_lease",
            "_answer_followers(state, state.follower_reads, state.commit_index)",
            "_answer_followers(state, state.follower_reads, state.term_start_index)",
        ),
    ),
)
