"""The default of `--timeout` lasts through a slow election."""

import argparse

import pytest

from orchestrator.cli.command import CommandCall, request_timeout
from orchestrator.cli.console import Console
from orchestrator.hosting.access import LocalAccess
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.state import new_state


@pytest.mark.parametrize(
    ("slowness", "words", "seconds"), [(1, [], 5), (30, [], 34), (30, ["--timeout", "5s"], 5)]
)
def test_only_the_default_grows(monkeypatch, slowness, words, seconds):
    state = new_state(Spec(), 3, 7400)
    state.slowness = slowness
    monkeypatch.setattr(LocalAccess, "load", lambda _: state)
    monkeypatch.setattr(CommandCall, "paths", None)
    parser = argparse.ArgumentParser()
    request_timeout(5.0)(parser)
    call = CommandCall(parser.parse_args(words), Console("get", as_json=False))
    call.remote = None

    assert call.request_seconds(call.options.timeout) == seconds
