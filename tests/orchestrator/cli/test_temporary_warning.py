"""A user who has set `authentication` learns that it does not protect temporary clusters."""

import pytest

from orchestrator.errors import TryAgain
from orchestrator.hosting.temporary import TemporaryCluster
from tests.support.shell import Shell

WARNING = "temporary cluster has no authentication"


@pytest.mark.parametrize(
    "command", ["run -- true", "demo", "chaos run storm", "bench", "bench --mix cache"]
)
@pytest.mark.parametrize("value", ["true", "false", "[invalid"])
@pytest.mark.parametrize("can_tell", [True, False])
def test_the_warning_precedes_the_start(command, value, can_tell, tmp_path, monkeypatch):
    def refuse(*_arguments, **_options):
        raise TryAgain("not started")

    monkeypatch.setattr("orchestrator.cli.temporary_warning.can_tell_users", lambda: can_tell)
    monkeypatch.setattr(TemporaryCluster, "__init__", refuse)
    monkeypatch.setattr("tests.support.shell.TAKES_COMMAND", set())
    _, _, err = Shell(tmp_path, f"authentication: {value}\n")(*command.split())

    assert "not started" in err
    assert err.count(WARNING) == (value == "true" and not can_tell)
