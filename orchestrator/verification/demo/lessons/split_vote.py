"""Two candidates of one term get two votes each."""

from raftcache.monitoring.narration.sentences import Rules
from raftcache.raft.types import Role

from .script import Script

_LATE_US = {("n1", "n3"): 40_000, ("n1", "n4"): 5_000, ("n2", "n3"): 5_000}
"""The slow links. Two nodes that hear each other's pre-votes in time do not both stand."""


def play(script: Script) -> None:
    """Run the lesson on five nodes."""
    script.begin("n5")
    script.step(
        "n5 leads five nodes",
        "A candidate needs three of the five votes, and each node has one vote in each term.",
        Rules.ELECTED,
    )

    script.kill("n5")
    script.delay("between n1, n2 and n3, n4", _delay_us)
    script.time_out("n1", "n3")
    script.until(lambda: script.state("n1").role is script.state("n3").role is Role.CANDIDATE)
    script.time_out()
    script.step(
        "The leader dies, and two timers run out together",
        "Each follower waits for a random time before it stands for election. n1 and n3 happen to "
        "wait equally long, and the link between them is slow. Both find a majority that would "
        "vote for them (a pre-vote), raise the term to 2 and vote for themselves.",
        Rules.CANDIDATE,
    )

    script.until(lambda: len(script.state("n1").votes) == len(script.state("n3").votes) == 4)
    script.step(
        "The vote is split, two to two",
        "n2 hears n1 first, and n4 hears n3 first. Each refuses the other candidate, because it "
        "has already voted in this term. Nobody has three votes, so term 2 has no leader.",
        Rules.VOTE,
    )

    script.heal()
    script.elect("n3")
    script.step(
        "New random timeouts break the tie",
        "The nodes draw new timeouts, and this time that of n3 is the shortest. It begins term 3, "
        "in which all nodes have a new vote, and wins before another timer runs out.",
        Rules.LOST_ELECTION,
    )

    script.answer(script.write(1, "n3", "x", "2"))
    script.idle()
    script.step(
        "The cluster works again",
        "The split vote has cost one more election timeout, and no data. No log has an entry of "
        "term 2.",
        Rules.FOLLOWS,
    )


def _delay_us(source: str, target: str) -> int:
    return _LATE_US.get((source, target)) or _LATE_US.get((target, source), 0)
