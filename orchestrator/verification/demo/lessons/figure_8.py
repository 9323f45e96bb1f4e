"""Figure 8 of the Raft paper: an entry on a majority of the nodes can still be overwritten.

The steps have the letters, the nodes and the terms of the figure.
"""

from raftcache.monitoring.narration.sentences import Rules
from raftcache.raft.messages import AppendEntries, Message

from ...simulation.world.calls import SimulatedCall
from .script import Script


def play(script: Script) -> None:
    """Run the lesson on five nodes, with one entry in each message."""
    read = _store_on_majority(script)
    if read.done:
        script.step(
            "(c) n1 counts three copies, and commits x=2",
            "n5 dies. n1 returns, is elected in term 4, and copies x=2 to n3. It takes the entry "
            "for committed because a majority stores it, applies it, and shows it to a client.",
            Rules.OWN_TERM,
            is_wrong=True,
        )
        _overwrite(script)
        script.step(
            "(d) n5 overwrites the committed entry",
            "n1 dies. The log of n5 ends in term 3, and those of the voters in term 2, so n5 is "
            "elected and replaces x=2. A write that a client has already read is lost.",
            Rules.SAFETY,
            is_wrong=True,
        )
        return

    script.step(
        "(c) x=2 is on a majority, and still not committed",
        "n5 dies. n1 returns, is elected in term 4, and copies x=2 to n3. Three of five nodes "
        "store the entry, but it is of an earlier term. So n1 does not commit it, and lets a read "
        "wait. Since its restart, it knows of no committed entry at all.",
        Rules.OWN_TERM,
    )
    _overwrite(script)
    script.step(
        "(d) n5 overwrites the entry",
        "n1 dies. The log of n5 ends in term 3, and those of the voters in term 2, so n5 is "
        "elected and replaces x=2. That does no harm, because no client was told of it.",
        Rules.UP_TO_DATE,
    )
    script.alternative(_commit_own_term(Script(script.cluster.profile, is_broken=False)))


def _store_on_majority(script: Script) -> SimulatedCall:
    """Run up to (c); return a read that was sent to n1 then."""
    script.begin("n2")
    script.cluster.request("n2", "leader_transfer", admin=True, to="n1")
    script.until(lambda: script.leads("n1"))
    script.idle()

    script.lose(
        "messages from n1 to n3, n4, n5",
        lambda source, target, _: source == "n1" and target != "n2",
    )
    script.write(1, "n1", "x", "2")
    script.until(lambda: script.stores("n2", "x=2"))
    script.step(
        "(a) n1 leads in term 2, and x=2 reaches only n2",
        "Each leader begins its term with a no-op, an empty entry. Then a client writes x=2. Two "
        "copies of five are no majority, so the entry is not committed.",
        Rules.COMMIT,
    )

    script.kill("n1")
    script.lose(
        "entries from n5",
        lambda source, _, message: source == "n5" and isinstance(message, AppendEntries),
    )
    script.elect("n5")
    script.idle(10)
    script.step(
        "(b) n5 leads in term 3, with another entry at that index",
        "n1 dies. n2 refuses n5 its vote, but those of n3 and n4 are enough. n5 appends its no-op "
        "at the index of x=2, and that entry reaches nobody.",
        Rules.ELECTED,
    )

    script.kill("n5")
    script.start("n1")
    script.lose("entries of term 4, and of all for n4", _spreads_term_4)
    script.elect("n1")
    script.until(lambda: script.stores("n3", "x=2"))
    script.idle(5)
    read = script.read(2, "n1", "x")
    script.idle(10)
    return read


def _spreads_term_4(source: str, target: str, message: Message) -> bool:
    """Select what n1 must not deliver, so that n3 gets x=2, and nobody gets more."""
    if source != "n1" or not isinstance(message, AppendEntries):
        return False
    return target == "n4" or any(entry.term == 4 for entry in message.entries)


def _overwrite(script: Script) -> None:
    script.kill("n1")
    script.heal()
    script.start("n5")
    script.elect("n5")
    script.idle()
    script.answer(script.read(2, "n5", "x"))


def _commit_own_term(script: Script) -> Script:
    """Run the other ending of the figure."""
    read = _store_on_majority(script)
    script.lose("messages to n4", lambda _, target, __: target == "n4")
    script.answer(read)
    script.step(
        "(e) Instead of (d): n1 commits an entry of its own term",
        "In a second run, n1 lives until its no-op of term 4 is on a majority. That commits the "
        "no-op, and x=2 with it. n5 can't be elected any more, because three logs end in term 4.",
        Rules.OWN_TERM,
    )
    return script
