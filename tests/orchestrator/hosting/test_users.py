"""Several users of one host, and what they may see of each other's files."""

import os
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from orchestrator.cli import main
from orchestrator.errors import BadConfiguration
from orchestrator.files import replace_file
from orchestrator.hosting.folder.paths import Paths
from orchestrator.hosting.folder.state import load
from tests.support.users import OTHER, as_another_user, is_root


@pytest.fixture
def folder() -> Iterator[Path]:
    """Return a folder that every user can reach; pytest's own are closed to others."""
    made = Path(tempfile.mkdtemp())
    made.chmod(0o755)
    yield made
    shutil.rmtree(made)


@is_root
def test_file_replaced_by_root_stays_readable_for_the_owner(folder: Path) -> None:
    os.chown(folder, OTHER, OTHER)
    umask = os.umask(0o077)
    try:
        replace_file(folder / "cluster.json", b"new")
    finally:
        os.umask(umask)

    with as_another_user():
        assert (folder / "cluster.json").read_bytes() == b"new"


@is_root
def test_permission_error_names_the_owner_of_the_cluster(folder: Path) -> None:
    paths = Paths(folder / ".cluster", None)
    paths.make()

    with as_another_user():
        for use in (paths.make, lambda: load(paths)):
            with pytest.raises(BadConfiguration, match=r"\.cluster belongs to root") as caught:
                use()
            assert caught.value.hint.startswith("sudo -u root bin/cluster")


@is_root
def test_read_only_project_suggests_the_state_option(folder: Path) -> None:
    with as_another_user(), pytest.raises(BadConfiguration, match="Permission denied") as caught:
        Paths(folder / ".cluster", None).make()

    assert "--state" in caught.value.hint


@is_root
def test_user_without_a_name_is_shell_quoted_in_the_hint(folder: Path) -> None:
    paths = Paths(folder / ".cluster", None)
    paths.make()
    os.chown(paths.run, OTHER, OTHER)

    with pytest.raises(BadConfiguration) as caught:
        paths.make()

    assert f"sudo -u '#{OTHER}' " in caught.value.hint


def test_umask_is_relaxed_to_keep_owner_permissions(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "cluster.yaml").write_text("")
    monkeypatch.chdir(tmp_path)
    before = os.umask(0o177)
    try:
        main(["check"])
        now = os.umask(0o177)
    finally:
        os.umask(before)

    assert now == 0o077
