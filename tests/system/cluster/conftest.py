import pytest

from tests.support.dry_runs import checked_dry_runs  # noqa: F401 - a fixture
from tests.support.shell import SMALL_LOG, Shell


@pytest.fixture
def shell(tmp_path):
    """The command line in a folder without a cluster. What it starts is stopped afterwards."""
    shell = Shell(tmp_path, SMALL_LOG + "base_port: auto\n")
    yield shell
    shell.end()
