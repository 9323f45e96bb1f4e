"""The leader dies just after it has acknowledged a write."""

from raftcache.monitoring.narration.sentences import Rules

from .script import Script


def play(script: Script) -> None:
    """Run the lesson on three nodes."""
    script.begin("n1")
    script.step(
        "n1 leads, and all logs are equal",
        "Time is divided into numbered terms, and each term has at most one leader. Every write "
        "becomes an entry of the leader's log, marked with its term, and the followers copy it.",
        Rules.ELECTED,
    )

    script.lose(
        "messages from n1 to n3", lambda source, target, _: (source, target) == ("n1", "n3")
    )
    write = script.write(1, "n1", "x", "2")
    script.until(lambda: script.stores("n1", "x=2"))
    script.step(
        "A write reaches the leader",
        "n1 appends x=2 to its log and sends the entry to the followers. One copy is not enough, "
        "so the client has to wait.",
    )

    script.answer(write)
    script.step(
        "A majority stores it, and the client gets its answer",
        "The message to n3 is lost, but n1 and n2 are two of three. The entry is committed: no "
        "later leader can be elected without it. So far only n1 knows that.",
        Rules.COMMIT,
    )

    script.kill("n1")
    script.heal()
    script.idle(50)
    script.step(
        "The leader is killed",
        "The heartbeats of n1 stop, and no write can succeed for now. The acknowledged write is "
        "left in the log of only one running node.",
        Rules.SILENCE,
    )

    script.elect("n2")
    script.step(
        "n2 is elected in term 2",
        "The election timer of n2 runs out. n3 votes for it, because the log of n2 is not behind "
        "its own; n2 would have refused n3. The new leader appends a no-op, an empty entry.",
        Rules.UP_TO_DATE,
    )

    script.answer(script.read(2, "n2", "x"))
    script.answer(script.write(2, "n2", "x", "3"))
    script.idle()
    script.step(
        "The write has survived, and the cluster works again",
        "n2 sends n3 what it lacks. Committing the no-op commits all entries before it. A client "
        "reads x=2, and two nodes are enough for the next write.",
        Rules.QUORUM,
    )

    script.start("n1")
    script.idle()
    script.step(
        "n1 returns as a follower",
        "n1 starts with the log on its disk. The first heartbeat tells it of term 2, and n2 sends "
        "the entries that it has missed.",
        Rules.CATCH_UP,
    )
