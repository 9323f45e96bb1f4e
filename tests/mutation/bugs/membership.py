"""Mistakes in configuration changes (§6, thesis chapter 4)."""

from ..bug import Edit, bug

_MEMBERSHIP = "raftcache.raft.membership"
_NODE = "raftcache.node.membership.changes:Membership"
_ELECTION = "raftcache.raft.election"
_QUORUM = "raftcache.raft.configuration"
_REPLICATION = "raftcache.raft.replication"

MEMBERSHIP_BUGS = (
    bug(
        "goes over to other voters without a joint configuration",
        "§6: majorities of two configurations in a row overlap",
        Edit(f"{_MEMBERSHIP}:change", "if target.voters == present.voters:", "if True:"),
    ),
    bug(
        "changes the configuration before an entry of its own term is committed",
        "Ongaro's note of 2015",
        Edit(
            f"{_MEMBERSHIP}:_refusal",
            "if state.commit_index < state.term_start_index:",
            "if False:",
        ),
        # The rule is checked in several places.
        Edit(f"{_NODE}.start", "if state.commit_index < state.term_start_index:", "if False:"),
        world="reconfiguration",
    ),
    bug(
        "begins a change while another is under way",
        "thesis §4.1: one change at a time",
        Edit(f"{_MEMBERSHIP}:_refusal", "if is_in_progress(state):", "if False:"),
        Edit(f"{_NODE}.start", "if state.configuration.is_joint:", "if False:"),
        world="reconfiguration",
    ),
    bug(
        "leaves a joint configuration that is not committed",
        "§6: the second entry follows when the first is committed",
        Edit(
            f"{_MEMBERSHIP}:rule_complete_change",
            "index > state.commit_index or state.commit_index < state.term_start_index",
            "state.commit_index < state.term_start_index",
        ),
    ),
    bug(
        "commits by the new voters alone while the configuration is joint",
        "§6: agreement needs both majorities",
        Edit(f"{_QUORUM}:committed_index", "if configuration.voters_outgoing:", "if False:"),
    ),
    bug(
        "elects by the new voters alone while the configuration is joint",
        "§6: elections need both majorities",
        Edit(f"{_QUORUM}:has_quorum", "not outgoing", "True"),
    ),
    bug(
        "counts votes by the last configuration that is committed",
        "§6: the newest in the log is in force, committed or not",
        Edit(
            f"{_ELECTION}:rule_count_votes",
            "if outcome is Outcome.WON:",
            "held = [held for index, held in state.configurations if index <= state.commit_index]\n"
            "held = [one for one in held if one.voters] or [state.configuration]\n"
            "outcome = vote_outcome(held[-1], state.votes)\n"
            "if outcome is Outcome.WON:",
        ),
    ),
    bug(
        "keeps a configuration whose entry was truncated",
        "thesis §4.1: it goes with its entry",
        Edit(f"{_REPLICATION}:_store", "state.configurations.pop()", "break"),
    ),
    bug(
        "counts learners towards commitment",
        "thesis §4.2.1: learners count for nothing",
        Edit(
            f"{_QUORUM}:committed_index",
            "configuration.voters",
            "(*configuration.voters, *configuration.learners)",
        ),
    ),
    bug(
        "campaigns though it has no vote",
        "thesis §4.2.1: only voters stand for election",
        Edit(
            "raftcache.raft.state:RaftState.is_electable",
            "if configuration.is_voter(self.server_id):",
            "if configuration.voters:",
        ),
    ),
    bug(
        "counts itself though it was removed",
        "thesis §4.2.2: a leader that leaves is in no majority",
        Edit(
            f"{_REPLICATION}:rule_advance_commit_index",
            "committed_index(state.configuration, match_index_of)",
            "committed_index(type(state.configuration)((*state.configuration.voters, "
            "*{state.server_id}.difference(state.configuration.voters)), "
            "state.configuration.voters_outgoing), match_index_of)",
        ),
    ),
    bug(
        "stays in office though it was removed",
        "thesis §4.2.2: a removed leader steps down",
        Edit(f"{_MEMBERSHIP}:rule_complete_change", "_transfer_after_removal(state)", "pass"),
    ),
    bug(
        "leaves only the joint configurations that it has begun itself",
        "§6: a later leader completes the change",
        Edit(
            f"{_MEMBERSHIP}:rule_complete_change",
            "if configuration.voters_outgoing:",
            "if configuration.voters_outgoing and index > state.term_start_index:",
        ),
    ),
    bug(
        "takes for granted that a newcomer has the log",
        "Figure 2: matchIndex begins at 0",
        Edit(
            f"{_MEMBERSHIP}:_append",
            "Progress(next_index=index)",
            "Progress(next_index=index + 1, match_index=index)",
        ),
    ),
    bug(
        "does not listen to members that it has not heard of",
        "thesis §4.1: a server that lags must hear leaders it does not know",
        Edit(
            f"{_MEMBERSHIP}:may_take_part",
            "return is_newer or not configuration.voters",
            "return not configuration.voters",
        ),
    ),
    bug(
        "does not campaign once its removal is in its log",
        "thesis §4.2.2, Figure 4.6: it may still be needed",
        Edit(
            "raftcache.raft.state:RaftState.is_electable",
            "if index <= self.commit_index:",
            "if True:",
        ),
        world="reconfiguration",
    ),
)
