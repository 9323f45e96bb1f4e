"""The setting `cache.never_evict`, from cluster.yaml to the flags and the status of nodes."""

import pytest

from orchestrator.errors import BadConfiguration
from orchestrator.hosting.config.cluster_file import parse_spec
from orchestrator.hosting.config.example import example
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.config.table import settings_as_text
from orchestrator.hosting.render.commands import gateway_arguments, node_arguments
from orchestrator.hosting.standalone.gateway import read_gateway_settings
from orchestrator.hosting.standalone.options import read_options
from raftcache.common.formats.redis_databases import job_databases_of


def spec_with(value):
    return parse_spec(f"cache:\n  never_evict: {value}\n".encode()).spec


@pytest.mark.parametrize(
    ("value", "prefixes", "databases"),
    [
        ("[]", (), []),
        ("0", ("redis/0/",), [0]),
        ("[15, redis/15/, 1, 'app:']", ("app:", "redis/1/", "redis/15/"), [1, 15]),
        ("[redis/3/celery]", ("redis/3/celery",), []),
        ("[redis/]", ("redis/",), list(range(16))),
    ],
)
def test_databases_and_prefixes_reach_standalone_nodes_and_gateways(value, prefixes, databases):
    spec = spec_with(value)
    arguments = node_arguments(spec, ["a"], data="d", keys="k", http="127.0.0.1:1")
    flags = dict(argument.removeprefix("--").split("=", 1) for argument in arguments)

    assert spec.never_evict == prefixes
    assert job_databases_of(prefixes) == databases
    assert read_options(flags | {"advertise": "a"}, {}, None).spec.never_evict == prefixes

    arguments = gateway_arguments(spec, ["a"], files="f", http_host="127.0.0.1")
    flags = dict(argument.removeprefix("--").split("=", 1) for argument in arguments)
    assert read_gateway_settings(flags, {}).never_evict == list(prefixes)


@pytest.mark.parametrize(
    "value", ["[16]", "[-1]", "[1, '']", "['a b']", "[[1]]", "[1, none]", f"[{'a' * 201}]"]
)
def test_wrong_item_is_refused(value):
    with pytest.raises(BadConfiguration, match=r"cache\.never_evict: "):
        spec_with(value)


def test_default_is_none_and_new_files_name_the_last_database():
    assert Spec().never_evict == ()
    assert job_databases_of(parse_spec(example().encode()).spec.never_evict) == [15]


@pytest.mark.parametrize(("told", "text"), [([], "none"), (["a/", "redis/15/"], "a/,15")])
def test_status_shows_it_as_it_is_written(told, text):
    assert settings_as_text({"never_evict": told}) == {"cache.never_evict": text}
