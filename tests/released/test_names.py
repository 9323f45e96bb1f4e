"""The Python names, the command-line options and the metrics of the releases still exist."""

import json

import pytest

from .commands import help_page, lacks
from .metrics import describe_metrics
from .python_names import describe_public_names, differences, lost_since
from .releases import recorded, releases_with

RECORDED = {release: recorded(release, "names.json") for release in releases_with("names.json")}


@pytest.mark.parametrize("release", RECORDED)
def test_public_names_are_called_as_before(release):
    assert lost_since(RECORDED[release]["python"]) == []


def test_a_lost_name_or_member_is_detected():
    session = {"call": None, "catch_as": [], "members": {"id": None, "lost": None}}

    assert lost_since({"raftcache.client.Session": session, "raftcache.errors.Lost": None}) == [
        "raftcache.client.Session.lost is gone",
        "raftcache.errors.Lost is gone",
    ]


def test_the_next_release_records_only_public_names():
    recording = json.loads(json.dumps(describe_public_names()))

    assert lost_since(recording) == []
    assert "raftcache.errors.DiskFailed" not in recording
    assert list(recording["raftcache.client.Session"]["members"]) == ["ended", "id", "ttl_ms"]
    assert recording["raftcache.client.Session"]["call"] is None
    assert recording["raftcache.client.Fence"]["call"] == "(key, create_rev)"
    assert "fence" in recording["raftcache.client.recipes.Held"]["members"]
    assert "invalidate" in recording["CachedFunction"]["members"]


def test_metrics_keep_their_names_types_and_labels():
    now = describe_metrics()

    assert now["raftcache_jobs"] == {"type": "gauge", "labels": ["node", "state"]}
    for release, names in RECORDED.items():
        was = names["metrics"]
        assert {name: now.get(name) for name in was} == was, release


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
