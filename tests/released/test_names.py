"""The Python names and the command-line options of the releases still exist."""

import pytest

from .commands import help_page, lacks
from .python_names import describe_modules, differences
from .releases import RELEASES, recorded

RECORDED = {release: recorded(release, "names.json") for release in RELEASES}


@pytest.mark.parametrize("release", RELEASES)
def test_public_names_are_called_as_before(release):
    now = describe_modules()
    lost = []
    for name, was in RECORDED[release]["python"].items():
        lost += differences(was, now[name], name) if name in now else [f"{name} is gone"]

    assert lost == []


@pytest.mark.parametrize(
    "verb", sorted({verb for one in RECORDED.values() for verb in one["commands"]})
)
def test_options_of_commands_still_exist(verb):
    page = help_page(verb)
    options = [option for one in RECORDED.values() for option in one["commands"].get(verb, [])]

    assert page.startswith(f"usage: bin/cluster {verb}")
    assert [option for option in options if lacks(page, option)] == []


@pytest.mark.parametrize(
    ("now", "message"),
    [
        ("(key, ttl=0, *, timeout=0, more=0)", None),
        ("(key, ttl=0, **options)", None),
        ("(ttl=0, key=0, *, timeout=0)", "the order differs"),
        ("(key, *, ttl=0, timeout=0)", "too many positional arguments"),
        ("(key, ttl, *, timeout=0)", "missing a required argument: 'ttl'"),
        ("(key, ttl=0, *, timeout=0, more)", "missing a required"),
        ("(key, ttl=0)", "unexpected keyword argument 'timeout'"),
        ("(name, ttl=0, *, timeout=0)", "missing a required argument: 'name'"),
    ],
)
def test_incompatible_signature_change_is_detected(now, message):
    lost = differences("(key, ttl=0, *, timeout=0)", now, "f")

    assert lost == [] if message is None else message in lost[0]
