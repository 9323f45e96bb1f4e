"""A subcommand that is typed alone leads to its command."""

import pytest

from orchestrator.cli.dispatch import build_parser, find_command
from orchestrator.cli.registry import DESTRUCTIVE, LISTED
from tests.support.shell import run_here

ONLY_FOR_COMPLETION_SCRIPTS = {"words", "line"}


@pytest.mark.completeness
def test_every_subcommand_is_suggested():
    pairs = [verb.split() for verb in LISTED if " " in verb] + [
        (verb, word)
        for verb in LISTED
        for action in build_parser(verb, find_command(verb))._actions
        if not action.option_strings
        for word in action.choices or ()
    ]

    for verb, word in pairs:
        if word not in {*LISTED, *ONLY_FOR_COMPLETION_SCRIPTS}:
            assert f"'{verb} {word}'" in run_here(word)[2].replace(" NAME", "")


def suggestion_for(word):
    return run_here(word)[2].splitlines()[0].partition("did you mean ")[2].rstrip("?")


@pytest.mark.parametrize(
    "word",
    [
        *("clean", "cleanup", "reset", "revert", "recovery", "remote", "rename", "store", "skill"),
        *(
            "fill",
            "download",
            "step",
            "expiry",
            "delay",
            "display",
            "discover",
            "replica",
            "report",
        ),
    ],
)
def test_a_similar_word_leads_to_no_destructive_command(word):
    assert DESTRUCTIVE.isdisjoint(suggestion_for(word).strip("'").split())


@pytest.mark.parametrize("name", sorted(DESTRUCTIVE))
def test_a_typo_leads_to_its_destructive_command(name):
    left_out, doubled, swapped = name[:-1], name + name[-1], name[:-2] + name[-1] + name[-2]

    for typo in {left_out, doubled, swapped} - {name}:
        assert f"{name}'" in suggestion_for(typo)


@pytest.mark.parametrize(
    ("word", "command"),
    [("leader", "'status'"), ("join", "'add'"), ("stat", "'status'"), ("flush", "")],
)
def test_a_word_of_other_tools_leads_to_our_command_or_to_none(word, command):
    assert suggestion_for(word) == command
