"""A subcommand that is typed alone leads to its command."""

import pytest

from orchestrator.cli.dispatch import build_parser, find_command
from orchestrator.cli.registry import LISTED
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
