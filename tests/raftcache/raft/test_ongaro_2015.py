"""The bug in single-server membership changes that Ongaro reported in 2015.

In each of its three schedules, n1 starts a change in term 1 that reaches only a new server. n2 is
elected in term 2 and starts another change. Then n1 returns and campaigns. The two configurations
could have disjoint majorities. Two rules prevent that: a leader commits an entry of its own term
before any change, and a change of voters needs both majorities.
"""

import pytest

from raftcache.raft.messages import AppendEntries
from raftcache.raft.types import EntryKind

from .script_runner import Script

SCHEDULES = pytest.mark.parametrize(
    ("first", "second"),
    [
        pytest.param("n1,n2,n3,n4,n5", "n1,n2,n3,n4,n6", id="add_and_add"),
        pytest.param("n1,n2,n3,n4,n5", "n2,n3,n4", id="add_and_remove"),
        pytest.param("n1,n2,n3", "n2,n3,n4", id="remove_and_remove"),
    ],
)


def play(script: Script, text: str) -> list[str]:
    """Perform commands, one a line; return what happened."""
    return [line for command in text.strip().splitlines() for line in script.run(command.split())]


def with_two_leaders(first: str) -> Script:
    """Return the servers when n1 has begun the first change, and n2 has won term 2."""
    script = Script()
    play(
        script,
        f"""
        cluster n1 n2 n3 n4
        join n5 n6
        timeout n1
        settle
        wait 5
        settle
        part n1,n5 n2,n3,n4,n6
        change n1 {first}
        settle
        wait 10
        """,
    )
    script.network.filter = lambda message: not isinstance(message, AppendEntries)
    play(script, "timeout n2\nsettle")
    script.network.filter = lambda _: True
    assert script.network.roles()["n2"].value == "leader"
    assert script.server("n1").raft.state.configuration.is_joint
    return script


@SCHEDULES
def test_the_second_leader_waits_for_an_entry_of_its_own_term(first: str, second: str) -> None:
    script = with_two_leaders(first)

    refused = play(script, f"change n2 {second}")
    play(script, "wait 5\nsettle")
    begun = play(script, f"change n2 {second}")

    assert "of this leader's term is committed" in refused[0]
    assert "configured" in begun[0]


@SCHEDULES
def test_the_first_leader_does_not_come_back(first: str, second: str) -> None:
    script = with_two_leaders(first)
    play(script, "wait 5\nsettle\npart n1,n4,n5 n2,n3,n6")
    play(script, f"change n2 {second}\nsettle")
    assert script.server("n2").raft.change_in_progress

    play(script, "wait 10\nsettle\n" + "timeout n1\nsettle\nwait 10\nsettle\n" * 5)
    apart = {name for name, server in script.network.servers.items() if server.raft.is_leader}
    play(script, "heal")
    leader = script.network.elect()

    assert apart <= {"n2", "n3"}, "nobody won by the first change"
    log = script.server(leader).raft.state.log.entries
    changes = [entry.term for entry in log if entry.kind is EntryKind.CONFIGURATION]
    assert 1 not in changes, "the first change is gone"
