"""The lessons, and the rules that can be switched off in them."""

from collections.abc import Callable
from typing import Final, NamedTuple

from msgspec.structs import replace

from ...simulation.profile import Profile
from . import failover, figure_8, minority, overwritten_entry, split_vote
from .planting import Edit
from .script import PROFILE, Script


class Rule(NamedTuple):
    """A rule of Raft that a lesson depends on."""

    name: str
    about: str
    edits: tuple[Edit, ...]
    """The changes of the code that switch the rule off."""
    summary: str
    """What happens in the lesson without the rule, in two sentences."""


class Lesson(NamedTuple):
    """A scripted run."""

    name: str
    about: str
    summary: str
    """What happens, in two sentences."""
    play: Callable[[Script], None]
    profile: Profile
    rule: Rule | None = None


# The seeded bugs of the tests include most of these changes.
VOTES_FOR_ANY_LOG: Final = Edit(
    "raftcache.raft.election:_refusal",
    "if state.log.is_up_to_date(last_log_index, last_log_term):",
    "if True:",
)
COMMITS_OLDER_TERMS: Final = Edit(
    "raftcache.raft.replication:rule_advance_commit_index",
    "index >= state.term_start_index",
    "index >= 1",
)
READS_BEFORE_OWN_COMMIT: Final = Edit(
    "raftcache.raft.read_index:rule_start_round",
    "state.commit_index < state.term_start_index",
    "False",
)
READS_BEFORE_GAP_ENDS: Final = Edit(
    "raftcache.raft.read_index:run_rules", "not state.holds_reads", "True"
)
READS_WITHOUT_MAJORITY: Final = Edit(
    "raftcache.raft.read_index:rule_release_reads",
    "state.progress[voter].read_round >= number",
    "state.progress[voter].read_round >= 0",
)

_FIVE_NODES: Final = replace(PROFILE, nodes=5)
LESSONS: Final = (
    Lesson(
        "failover",
        "The leader dies just after it has acknowledged a write.",
        "n1 acknowledged x=2 and was killed before n3 had the entry. n2 was elected with it, and "
        "the write survived.",
        failover.play,
        PROFILE,
    ),
    Lesson(
        "split-vote",
        "Two candidates share the votes, and nobody wins.",
        "After the leader was killed, n1 and n3 got two votes each in term 2. With new random "
        "timeouts, n3 won term 3.",
        split_vote.play,
        _FIVE_NODES,
    ),
    Lesson(
        "minority-leader",
        "A leader in the minority of a partition can neither write nor read.",
        "A partition left the leader n1 with one follower, and the other three nodes elected n3. "
        "n1 acknowledged no write and answered no read, and followed n3 afterwards.",
        minority.play,
        _FIVE_NODES,
        Rule(
            "read-quorum",
            "A majority confirms the leader before it answers a read (§8).",
            (READS_WITHOUT_MAJORITY,),
            "A partition left the leader n1 with one follower, and the others elected n3, which "
            "acknowledged x=3. Then n1 answered a read with x=1: a stale read.",
        ),
    ),
    Lesson(
        "overwritten-entry",
        "A new leader overwrites an entry that was never committed.",
        "n1 appended x=2 while it was cut off, and the others committed y=1. n1 could not be "
        "elected with that log, and n3 overwrote its entry.",
        overwritten_entry.play,
        PROFILE,
        Rule(
            "election-restriction",
            "No node votes for a log that is behind its own (§5.4.1).",
            (VOTES_FOR_ANY_LOG,),
            "n1 was cut off while the others committed and acknowledged y=1. Then it was elected "
            "without that entry, and overwrote it: a lost write.",
        ),
    ),
    Lesson(
        "figure-8",
        "Figure 8 of the Raft paper: an entry on a majority is overwritten.",
        "x=2 reached three of five nodes, but only in a later term, so the leader did not commit "
        "it. The next leader overwrote it before any client had seen it.",
        figure_8.play,
        replace(_FIVE_NODES, append_bytes=1),
        Rule(
            "commit-own-term",
            "A leader relies only on a committed entry of its own term (§5.4.2).",
            # Reads wait for such an entry too, which would hide the wrong commit from clients.
            (COMMITS_OLDER_TERMS, READS_BEFORE_OWN_COMMIT, READS_BEFORE_GAP_ENDS),
            "n1 committed x=2, an entry of an earlier term, by counting its copies, and a client "
            "read it. The next leader overwrote it: a lost write.",
        ),
    ),
)
BY_NAME: Final = {lesson.name: lesson for lesson in LESSONS}
BY_RULE: Final = {lesson.rule.name: lesson for lesson in LESSONS if lesson.rule}
