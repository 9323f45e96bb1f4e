"""Mistakes in elections: votes, terms, PreVote, CheckQuorum, transfers (§5.2, §5.4.1, §9.6)."""

from orchestrator.verification.demo.lessons import catalogue as lessons

from ..bug import Edit, bug

_ELECTION = "raftcache.raft.election"
_BACKED_OFF = "raftcache.raft.election_timeout:backed_off"
_CORE = "raftcache.raft.core"
_ROLES = "raftcache.raft.roles"
_TRANSFER = "raftcache.raft.transfer"

ELECTION_BUGS = (
    bug(
        "votes twice in a term",
        "§5.2: at most one vote per term",
        Edit(
            f"{_ELECTION}:handle_request_vote",
            "if state.voted_for not in (None, message.source):",
            "if state.role is Role.LEADER or state.role is Role.CANDIDATE:",
        ),
        Edit(f"{_ROLES}:grant_vote", "assert state.voted_for in (None, candidate)", "assert True"),
    ),
    bug(
        "answers with a vote that its disk does not have",
        "Figure 2: persistent state is durable before the answer",
        Edit("raftcache.raft.lease:send_vote", "state.after_persist", "state.messages"),
    ),
    bug(
        "asks for votes before its own is on its disk",
        "Figure 2: a candidate's own vote is durable before it counts",
        Edit(
            f"{_ELECTION}:campaign",
            "state.transfer_election = transfer",
            "state.transfer_election = transfer\n_emit_request_votes(state)",
        ),
    ),
    bug(
        "leads alone before its vote is on its disk",
        "Figure 2: the own vote counts once it is durable, also for a lone voter",
        Edit(
            f"{_ELECTION}:rule_count_votes",
            "state.persisted_hard_state == state.hard_state",
            "(state.persisted_hard_state == state.hard_state"
            " or not any(map(state.configuration.is_voter, state.peers())))",
        ),
    ),
    bug(
        "does not keep a term in which it did not vote",
        "Figure 2: currentTerm is persistent",
        Edit(
            f"{_CORE}:Raft._collect",
            "changed = hard_state != self._handed_hard_state",
            "changed = hard_state.voted_for != self._handed_hard_state.voted_for",
        ),
    ),
    bug(
        "keeps its vote when the term rises",
        "§5.2: a new term, a new vote",
        Edit(
            f"{_ROLES}:become_follower",
            "state.voted_for = None",
            "state.voted_for = state.voted_for",
        ),
    ),
    bug(
        "votes for a log that is longer, but older",
        "§5.4.1: the later last term wins",
        Edit(
            "raftcache.raft.log:Log.is_up_to_date",
            "(last_log_term, last_log_index) >= (self.last_term, self.last_index)",
            "last_log_index >= self.last_index",
        ),
    ),
    bug(
        "votes for a log of the same term that is shorter",
        "§5.4.1: of two logs with one last term, the longer is more up-to-date",
        Edit(
            "raftcache.raft.log:Log.is_up_to_date",
            "(last_log_term, last_log_index) >= (self.last_term, self.last_index)",
            "last_log_term >= self.last_term",
        ),
    ),
    bug("votes for any log", "§5.4.1: the election restriction", lessons.VOTES_FOR_ANY_LOG),
    bug(
        "counts a vote of an earlier election",
        "§5.1: what is of an older term is stale",
        Edit(
            f"{_CORE}:Raft.step",
            "if message.term < state.current_term:",
            "if message.term < state.current_term and not isinstance(message, "
            "RequestVoteResponse):",
        ),
    ),
    bug(
        "takes a promise of PreVote for a vote",
        "thesis §9.6: an answer to PreVote binds nobody",
        Edit(
            f"{_ELECTION}:rule_count_votes",
            "campaign(state, reason=state.election_reason, transfer=False)",
            "granted = dict(state.votes)\n"
            "campaign(state, reason=state.election_reason, transfer=False)\n"
            "state.votes = granted",
        ),
    ),
    bug(
        "counts half of the voters as a majority",
        "§5.2: a majority is more than half",
        Edit(
            "raftcache.raft.configuration:majority",
            "voter_count // 2 + 1",
            "max(1, voter_count // 2)",
        ),
    ),
    bug(
        "never steps down without a quorum",
        "thesis §6.2: a leader that no majority answers steps down",
        Edit(
            f"{_ELECTION}:_check_quorum",
            "roles.become_follower(state, state.current_term, None)",
            "pass",
        ),
    ),
    bug(
        "follows nobody else once it has heard a leader",
        "thesis §4.2.3: stickiness ends with the election timeout",
        Edit(
            f"{_ELECTION}:sticks_to_leader",
            "state.leader_ticks < state.options.election_ticks_min",
            "True",
        ),
    ),
    bug(
        "refuses a pre-candidate ahead of it without telling its term",
        "§5.1: who is behind learns the term from every answer",
        Edit(
            f"{_ELECTION}:handle_pre_vote",
            "state.header(message.source)",
            "(*state.header(message.source)[:2], min(state.current_term, message.term))",
        ),
    ),
    bug(
        "draws the same election timeout every time",
        "§5.2: timeouts are random, or votes split for ever",
        Edit(
            "raftcache.raft.election_timeout:reset_election_timer",
            "state.random.randint(\n"
            "        state.options.election_ticks_min, state.options.election_ticks_max\n"
            "    )",
            "state.options.election_ticks_min",
        ),
    ),
    bug(
        "has no backoff",
        "§5.6: the timeout must outlast an election",
        Edit(_BACKED_OFF, "state.terms_without_leader - 1", "0"),
    ),
    bug(
        "gives a new leader no backoff",
        "thesis §6.2: a leader steps down only if a majority could have answered",
        Edit(
            f"{_ELECTION}:_check_quorum",
            "backed_off(state, state.options.election_ticks_max)",
            "state.options.election_ticks_max",
        ),
    ),
    bug(
        "begins the backoff before an election has failed",
        "the first retry comes after the configured timeout",
        Edit(_BACKED_OFF, "state.terms_without_leader - 1", "state.terms_without_leader"),
    ),
    bug(
        "keeps the backoff when it follows a leader",
        "the configured timeouts return once a leader works",
        Edit(f"{_ROLES}:follow_leader", "state.terms_without_leader = 0", "pass"),
    ),
    bug(
        "keeps the backoff after a commit",
        "the configured timeouts return once a leader works",
        Edit(
            "raftcache.raft.replication:rule_advance_commit_index",
            "state.terms_without_leader = 0",
            "pass",
        ),
    ),
    bug(
        "sends a lagging target into the election",
        "thesis §3.10: the target is brought up to date first",
        Edit(
            f"{_TRANSFER}:rule_send_timeout_now",
            "state.progress[target].match_index != last_index",
            "False",
        ),
    ),
    bug(
        "never gives a transfer up",
        "thesis §3.10: after an election timeout proposals go on",
        Edit(f"{_TRANSFER}:on_tick", "state.transfer_ticks += 1", "state.transfer_ticks += 0"),
    ),
)
