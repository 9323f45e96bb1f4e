"""Which of the logs that are left is chosen, and when it is certain to have every write."""

from unittest.mock import Mock

import pytest

from raftcache.raft.configuration import Configuration, server_id_of
from raftcache.raft.types import Entry, EntryKind
from raftcache.storage.salvage import Findings, LogPart, Position, Salvage, _combine


def part(node, base, *terms):
    entries = [
        Entry(index=index, term=term, kind=EntryKind.NOOP, data=b"")
        for index, term in enumerate(terms, base[1] + 1)
    ]
    return LogPart(Position(*base), entries, (node,))


def test_a_later_term_wins_over_a_longer_log_and_other_histories_are_not_joined():
    parts = [part("n1", (1, 5), 1, 1, 1, 1), part("n2", (1, 5), 1, 2), part("n3", (3, 8), 3)]

    assert _combine(Position(1, 5), parts) == parts[1]


def salvage_of(voters, outgoing, sound):
    """Each letter is a node."""
    ids = [tuple(server_id_of(name, 1) for name in names) for names in (voters, outgoing)]
    configuration = Configuration(voters=ids[0], voters_outgoing=ids[1])
    log = part("a", (0, 0), 1, 1)
    findings = {
        name: Findings(
            Mock(incarnation=1, configuration=configuration, configuration_index=1),
            end=log.end,
            is_damaged=name not in sound,
        )
        for name in "abcde"
    }
    return Salvage(findings, None, None, log)


@pytest.mark.parametrize(
    ("voters", "outgoing", "sound", "is_complete"),
    [
        ("abc", "", "ab", True),
        ("abc", "", "ade", False),
        ("abcd", "", "ab", True),
        ("abcde", "", "ab", False),
        ("abc", "cde", "bcd", True),
        ("abc", "cde", "abc", False),
        ("abc", "cde", "cde", False),
    ],
)
def test_every_majority_must_include_a_sound_log(voters, outgoing, sound, is_complete):
    assert salvage_of(voters, outgoing, sound).is_complete == is_complete


def test_an_entry_behind_a_gap_may_have_been_committed():
    found = salvage_of("abc", "", "ab")
    found.findings["b"].end = Position(1, 4)

    assert not found.is_complete


def test_the_log_of_another_incarnation_does_not_count():
    found = salvage_of("abc", "", "ab")
    found.findings["b"].identity.incarnation = 2

    assert not found.is_complete


def test_without_a_snapshot_the_newest_identity_names_the_voters():
    found = salvage_of("abc", "", "ab")
    found.findings["c"].identity = newest = Mock(configuration_index=2)

    assert found.configuration is newest.configuration
