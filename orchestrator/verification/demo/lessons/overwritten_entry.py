"""A new leader replaces an entry that an earlier one could not commit."""

from raftcache.monitoring.narration.sentences import Rules
from raftcache.raft.messages import AppendEntries, Message

from .script import Script


def play(script: Script) -> None:
    """Run the lesson on three nodes."""
    script.begin("n1")
    script.step("n1 leads, and all logs are equal", "x=1 is committed on all three nodes.")

    script.partition(["n1"])
    script.write(1, "n1", "x", "2")
    script.until(lambda: script.stores("n1", "x=2"))
    script.step(
        "n1 is cut off, and appends a write",
        "x=2 is on the disk of n1, but reaches no other node. The entry is not committed, and the "
        "client gets no acknowledgement.",
        Rules.COMMIT,
    )

    script.until(lambda: not script.leads("n1"))
    # So n3 gets both entries at once, and does not learn that either is committed.
    script.lose("the first entry from n2", _has_one_entry)
    script.elect("n2")
    script.answer(script.write(2, "n2", "y", "1"))
    script.step(
        "n2 is elected, and commits other entries",
        "n1 has stepped down, and n2 leads in term 2. It commits its no-op and y=1 with n3. The "
        "logs now differ: the index of x=2 has an entry of term 1 and one of term 2.",
        Rules.ELECTED,
    )

    script.kill("n2")
    script.heal()
    script.time_out("n1")
    script.idle(450)
    if script.leads("n1"):
        _old_log_wins(script)
    else:
        _new_log_wins(script)


def _has_one_entry(_source: str, _target: str, message: Message) -> bool:
    return isinstance(message, AppendEntries) and len(message.entries) == 1


def _new_log_wins(script: Script) -> None:
    script.step(
        "n2 dies, and n1 can't win the election",
        "n1 is connected again, and its timer runs out first. n3 refuses: its own log ends in term "
        "2, and that of n1 in term 1. As a leader, n1 would remove the acknowledged y=1.",
        Rules.UP_TO_DATE,
    )

    script.elect("n3")
    script.idle()
    script.step(
        "n3 is elected, and overwrites x=2",
        "n3 goes back in the log of n1 to the last entry on which they agree, and replaces all "
        "that follows. x=2 is gone, but it was never acknowledged. y=1 is safe.",
        Rules.CATCH_UP,
    )

    script.start("n2")
    script.idle()
    script.answer(script.read(3, "n3", "x"))
    script.answer(script.read(3, "n3", "y"))
    script.step(
        "All logs are equal again",
        "A write with an unknown outcome may take effect or not, and its client has to read to "
        "find out. An acknowledged write always stays.",
        Rules.SAFETY,
    )


def _old_log_wins(script: Script) -> None:
    script.step(
        "n2 dies, and n1 wins with an outdated log",
        "n1 is connected again, and its timer runs out first. n3 votes for it without comparing "
        "their logs. A leader makes all logs equal to its own, so n1 removes y=1 from n3.",
        Rules.UP_TO_DATE,
        is_wrong=True,
    )

    script.answer(script.read(3, "n1", "y"))
    script.step(
        "An acknowledged write is lost",
        "c2 was told that y=1 is committed, and now the key does not exist. The wrong entry has "
        "been overwritten.",
        Rules.SAFETY,
        is_wrong=True,
    )
