"""Each release is recorded, and its command version is closed."""

import re

import msgspec
import pytest

from raftcache.store.model import commands as c
from tests.support.paths import ROOT

from .command_format import FORMAT_FILE, describe_format
from .releases import HERE, RELEASES, recorded, releases_with


@pytest.mark.completeness
def test_the_newest_release_of_the_changelog_is_recorded():
    newest = re.search(r"^## (\d\S+)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)[1]

    assert newest == RELEASES[-1], f"record it: python -m tests.released.record {newest}"
    expected = {path.name for release in RELEASES for path in (HERE / release).iterdir()}
    assert {path.name for path in (HERE / newest).iterdir()} == expected


@pytest.mark.parametrize("release", releases_with(FORMAT_FILE))
@pytest.mark.completeness
def test_a_released_command_version_gains_no_command_and_no_field(release):
    released = recorded(release, FORMAT_FILE)

    assert describe_format(released["version"]) == released, (
        f"nodes of {release} could not decode this: add a command with a new COMMAND_VERSION"
    )


@pytest.mark.parametrize(("since", "differs"), [(10, True), (11, False)])
def test_a_new_command_changes_only_the_versions_that_have_it(since, differs):
    new = msgspec.defstruct("New", [], tag=999, array_like=True, namespace={"since": since})

    assert (describe_format(10, c.Command | new) != describe_format(10)) == differs


def test_an_optional_field_changes_the_format():
    before, after = (
        msgspec.defstruct("Command", fields, array_like=True)
        for fields in ([("key", bytes)], [("key", bytes), ("option", bool, False)])
    )

    assert describe_format(10, before) != describe_format(10, after)
