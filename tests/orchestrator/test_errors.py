"""What errors say about the effect of their operation, also after earlier changes."""

import copy

import pytest

from orchestrator.errors import NoQuorum, reporting_changes

OF_THE_STORE = "too large: nothing was changed; send it in parts"


@pytest.mark.parametrize(
    ("reason", "nothing_was", "alone", "after_a_change"),
    [
        ("no quorum", "", "no quorum", "no quorum"),
        ("no quorum", "done", "no quorum; nothing was done", "no quorum"),
        ("down:\n  n1", "saved", "down:\n  n1\nnothing was saved", "down:\n  n1"),
        (OF_THE_STORE, "done", OF_THE_STORE, f"{OF_THE_STORE} (this concerns only the last step)"),
    ],
)
def test_an_error_after_a_change_does_not_deny_it(reason, nothing_was, alone, after_a_change):
    for changes, expected in (("", alone), ("added n4", f"added n4, but then: {after_a_change}")):
        with pytest.raises(NoQuorum) as caught, reporting_changes(changes.strip):
            raise NoQuorum(reason, nothing_was=nothing_was)
        copied = copy.copy(caught.value)
        assert str(caught.value) == caught.value.message == str(copied) == expected


def test_nested_operations_say_once_which_step_a_node_means():
    error = NoQuorum(OF_THE_STORE)
    error.follow()
    error.follow("the import has stopped: ")

    assert str(error).count("only the last step") == 1
