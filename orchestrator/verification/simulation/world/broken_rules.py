"""The planted bugs that ``demo --break`` shows. The seeded bugs of the tests include them."""

from .planting import Edit, bug

_ELECTION = "raftcache.raft.election"
_REPLICATION = "raftcache.raft.replication"
_READ_INDEX = "raftcache.raft.read_index"

VOTES_FOR_ANY_LOG = bug(
    "votes for any log",
    "§5.4.1: the election restriction",
    Edit(
        f"{_ELECTION}:_refusal",
        "if state.log.is_up_to_date(last_log_index, last_log_term):",
        "if True:",
    ),
)
COMMITS_OLDER_TERMS = bug(
    "commits an older term's entry by counting its copies",
    "§5.4.2, Figure 8",
    Edit(
        f"{_REPLICATION}:rule_advance_commit_index",
        "index >= state.term_start_index",
        "index >= 1",
    ),
)
READS_BEFORE_OWN_COMMIT = bug(
    "releases reads before an entry of its own term is committed",
    "thesis §6.4, step 1",
    Edit(
        f"{_READ_INDEX}:rule_start_round",
        "state.commit_index < state.term_start_index",
        "False",
    ),
)
READS_WITHOUT_MAJORITY = bug(
    "releases reads without asking anybody",
    "thesis §6.4, step 3",
    Edit(
        f"{_READ_INDEX}:rule_release_reads",
        "state.progress[voter].read_round >= number",
        "state.progress[voter].read_round >= 0",
    ),
)
