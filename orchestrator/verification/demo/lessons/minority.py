"""A leader is on the smaller side of a partition, while the other side elects its successor."""

from raftcache.monitoring.narration.sentences import Rules

from .script import Script


def play(script: Script) -> None:
    """Run the lesson on five nodes."""
    script.begin("n1")
    script.step(
        "n1 leads five nodes",
        "All nodes store x=1. To commit a write or to answer a read, the leader needs three of "
        "the five nodes, itself included.",
    )

    script.partition(["n1", "n2"])
    script.write(1, "n1", "x", "2")
    script.until(lambda: script.stores("n2", "x=2"))
    script.step(
        "A partition leaves the leader with one follower",
        "n1 can't tell a partition from slow links, and accepts a write. Only n2 gets the entry. "
        "Two copies are no majority, so the client gets no acknowledgement.",
        Rules.COMMIT,
    )

    script.elect("n3")
    script.answer(script.write(2, "n3", "x", "3"))
    script.step(
        "The majority elects n3, and commits a write",
        "Two nodes now call themselves leader, but in different terms. This is no split brain: "
        "only n3 reaches a majority, so only n3 can commit.",
        Rules.ELECTED,
    )

    _read_at_old_leader(script)

    script.until(lambda: not script.leads("n1"))
    script.idle(10)
    script.step(
        "n1 steps down",
        "No majority has answered n1 for a whole election timeout. It gives up its leadership, "
        "and tells the first client that the outcome of its write is unknown.",
        Rules.STEPS_DOWN,
    )

    script.heal()
    script.idle()
    script.step(
        "The partition heals",
        "n1 and n2 learn of term 2 and follow n3, whose entries replace x=2. That write was never "
        "acknowledged, so it may be dropped.",
        Rules.CATCH_UP,
    )


def _read_at_old_leader(script: Script) -> None:
    script.idle(5)  # The read begins after the write has ended.
    read = script.read(3, "n1", "x")
    script.idle(20)
    if read.done:
        script.step(
            "n1 answers a read with an old value",
            "n1 does not ask whether it still leads, and answers from its memory. The client "
            "gets x=1, although x=3 was acknowledged before it asked: a stale read.",
            Rules.READ,
            is_wrong=True,
        )
    else:
        script.step(
            "n1 can't answer a read",
            "n1 has x=1 in its memory, which is out of date. Before it answers, it asks the others "
            "whether it still leads. Only n2 confirms that, so the read waits.",
            Rules.READ,
        )
