"""Errors that follow a change."""

import pytest

from orchestrator.errors import NoQuorum, reporting_changes
from raftcache.common.text.outcomes import without_no_effect_claim


@pytest.mark.parametrize(
    ("message", "rest"),
    [
        ("no quorum; nothing was done", "no quorum"),
        ("nothing was done: n1 is the only node", "n1 is the only node"),
        ("nothing was written, because no session is open", "no session is open"),
        ("too large: nothing was changed; send fewer", "too large; send fewer"),
        ("the key is lost, and nothing was changed", "the key is lost"),
        ("n1 is still the leader, and nothing has changed", "n1 is still the leader"),
    ],
)
def test_an_error_after_a_change_does_not_deny_it(message, rest):
    assert without_no_effect_claim(message) == rest
    for changes, expected in (("", message), ("replaced n2", f"replaced n2, but then: {rest}")):
        with pytest.raises(NoQuorum) as caught, reporting_changes(changes.strip):
            raise NoQuorum(message)
        assert str(caught.value) == expected
