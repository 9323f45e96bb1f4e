"""Mistakes in replication, commitment and reads (§5.3, §5.4.2, thesis §6.4, §10.2.1)."""

from orchestrator.verification.demo.lessons import catalogue as lessons

from ..bug import Edit, bug

_CORE = "raftcache.raft.core"
_REPLICATION = "raftcache.raft.replication"
_READ_INDEX = "raftcache.raft.read_index"
_LOG = "raftcache.raft.log"
_FAST_QUORUM = "raftcache.raft.fast_quorum"

REPLICATION_BUGS = (
    bug(
        "commits an older term's entry by counting its copies",
        "§5.4.2, Figure 8",
        lessons.COMMITS_OLDER_TERMS,
    ),
    bug(
        "shortens its log to what the message holds",
        "Figure 2, receiver rule 3: only a conflict removes entries",
        Edit(
            f"{_LOG}:Log.splice",
            "return None",
            "removed = entries[-1].index + 1\n"
            "shortened = removed <= self.last_index\n"
            "del self.entries[removed - self.base_index - 1 :]\n"
            "self.first_unsaved = min(self.first_unsaved, removed)\n"
            "return removed if shortened else None",
        ),
    ),
    bug(
        "takes entries whose predecessor has another term",
        "Figure 2, receiver rule 2",
        Edit(
            f"{_REPLICATION}:handle_append_entries",
            "if state.log.term_at(message.prev_log_index) != message.prev_log_term:",
            "if state.log.term_at(message.prev_log_index) is None:",
        ),
    ),
    bug(
        "keeps what conflicts and appends behind it",
        "Figure 2, receiver rule 3: a conflict removes the entry and all behind it",
        Edit(f"{_LOG}:Log.splice", "if held == entry.term:", "if held is not None:"),
    ),
    bug(
        "commits what does not match the leader's log",
        "Figure 2, receiver rule 5: min(leaderCommit, index of last new entry)",
        Edit(
            f"{_REPLICATION}:handle_append_entries",
            "min(message.leader_commit, match_index)",
            "min(message.leader_commit, state.log.last_index)",
        ),
    ),
    bug(
        "acknowledges entries that its disk does not have",
        "Figure 2, thesis §3.8: durable before the answer",
        Edit(
            f"{_REPLICATION}:_respond_success",
            "outbox = state.after_persist if behind_disk else state.messages",
            "outbox = state.messages",
        ),
    ),
    bug(
        "answers a heartbeat with more than its disk has",
        "thesis §3.8: what is claimed is durable when the answer leaves",
        Edit(
            f"{_REPLICATION}:_respond_success",
            "match_index = min(match_index, state.persisted_index)",
            "pass",
        ),
    ),
    bug(
        "claims in its answer all that it holds",
        "Figure 2: matchIndex is what is known to match",
        Edit(
            f"{_REPLICATION}:handle_append_entries",
            "_respond_success(state, message, match_index, fresh=fresh)",
            "_respond_success(state, message, state.log.last_index, fresh=fresh)",
        ),
    ),
    bug(
        "counts itself before its disk has the entry",
        "thesis §10.2.1",
        Edit(
            f"{_REPLICATION}:rule_advance_commit_index",
            "return state.persisted_index",
            "return state.log.last_index",
        ),
    ),
    bug(
        "credits a late write to the entry that replaced the one it wrote",
        "thesis §10.2.1",
        Edit(
            f"{_CORE}:Raft.advance",
            "if mark.hard_state.current_term != state.current_term:",
            "if mark.last_index > state.log.last_index:",
        ),
        Edit(
            f"{_CORE}:Raft.advance",
            "if state.log.term_at(mark.last_index) == mark.last_term:",
            "if True:",
        ),
    ),
    bug(
        "credits a write of an earlier term to an entry that came back",
        "thesis §10.2.1: removed and put back, it may be removed on disk once more",
        Edit(
            f"{_CORE}:Raft.advance",
            "if mark.hard_state.current_term != state.current_term:",
            "if False:",
        ),
    ),
    bug(
        "forgets that what it removed is not on its disk",
        "thesis §10.2.1: what takes a removed entry's place is not durable yet",
        Edit(
            f"{_REPLICATION}:_store",
            "state.persisted_index = min(state.persisted_index, removed - 1)",
            "pass",
        ),
    ),
    bug(
        "does not write again what replaced an entry",
        "Figure 2: the log is persistent",
        Edit(
            f"{_LOG}:Log.splice",
            "self.first_unsaved = min(self.first_unsaved, entry.index)",
            "pass",
        ),
    ),
    bug(
        "looks for the place where logs agree one term too high",
        "§5.3: each refusal brings nextIndex down",
        Edit(
            f"{_REPLICATION}:_next_guess",
            "return max(1, min(guess, message.prev_log_index))",
            "return max(1, guess, message.prev_log_index + 1)",
        ),
    ),
    bug(
        "takes a late refusal for a present one",
        "§5.5: messages may be doubled and late",
        Edit(
            f"{_REPLICATION}:handle_append_entries_response",
            "if message.prev_log_index <= progress.match_index:",
            "if message.prev_log_index < 0:",
        ),
        Edit(
            "raftcache.raft.state:Progress.on_rejection",
            "self.next_index = max(next_index, self.match_index + 1)",
            "self.next_index, self.match_index = next_index, next_index - 1",
        ),
    ),
    bug(
        "never sends again what was lost",
        "§5.3: entries are repeated until they are stored",
        Edit(
            f"{_REPLICATION}:handle_append_entries_response",
            "progress.on_rejection(_next_guess(state, message))",
            "pass",
        ),
    ),
    bug(
        "takes entries from before its snapshot",
        "§7: what the snapshot holds is never appended again",
        Edit(
            f"{_REPLICATION}:handle_append_entries",
            "if message.prev_log_index < state.commit_index:",
            "if message.prev_log_index < state.log.base_index and not message.entries:",
        ),
        Edit(
            f"{_REPLICATION}:handle_append_entries",
            "if state.log.term_at(message.prev_log_index) != message.prev_log_term:",
            "if state.log.term_at(message.prev_log_index) not in (message.prev_log_term, None)"
            " or message.prev_log_index > state.log.last_index:",
        ),
    ),
    bug(
        "applies entries twice after a pause",
        "Figure 2: lastApplied rises, each entry is applied once",
        Edit(
            f"{_CORE}:Raft._take_committed",
            "state.last_applied = entry.index",
            "state.last_applied = entry.index - (len(entries) > 40)",
        ),
    ),
    bug(
        "releases reads before an entry of its own term is committed",
        "thesis §6.4, step 1",
        lessons.READS_BEFORE_OWN_COMMIT,
    ),
    bug(
        "takes the acknowledgement of an earlier round for the present one's",
        "thesis §6.4, step 3",
        Edit(
            f"{_REPLICATION}:handle_append_entries_response",
            "max(progress.read_round, message.read_round)",
            "max(progress.read_round, state.read_round)",
        ),
    ),
    bug(
        "waits for ever for the followers that were the quickest",
        "§5.3: any majority commits, and a follower that fails holds nobody up",
        Edit(f"{_FAST_QUORUM}:on_tick", "_drop(state)", "pass"),
        Edit(f"{_FAST_QUORUM}:on_disconnected", "_drop(state)", "pass"),
    ),
    bug(
        "lets a read join the round that is under way",
        "thesis §6.4, step 2: the read index is taken after the read came in",
        Edit(
            f"{_READ_INDEX}:request",
            "state.read_waiting.append(context)",
            "(state.read_under_way[2] if state.read_under_way else state.read_waiting)"
            ".append(context)",
        ),
    ),
    bug(
        "releases reads without asking anybody",
        "thesis §6.4, step 3",
        lessons.READS_WITHOUT_MAJORITY,
    ),
    bug(
        "reads at an index that is too old",
        "thesis §6.4, step 2: the read index is the commit index",
        Edit(
            f"{_READ_INDEX}:_start_round",
            "(state.read_round, state.commit_index, state.read_waiting)",
            "(state.read_round, max(0, state.commit_index - 1), state.read_waiting)",
        ),
    ),
    bug(
        "opens no term with an entry of its own",
        "§8: a no-op at the start of a term, or reads may wait for ever",
        Edit(
            "raftcache.raft.roles:become_leader",
            "state.log.append(Entry(next_index, state.current_term, EntryKind.NOOP))",
            "pass",
        ),
    ),
)
