"""The options of the marker `raft_cluster`."""

from typing import Any

import pytest

from orchestrator.errors import UsageError
from orchestrator.hosting.config.cluster_file import parse_spec, read_spec
from orchestrator.hosting.config.example import example
from orchestrator.hosting.temporary import CLIENTS, TemporaryCluster
from orchestrator.testing.cluster import RaftCluster
from orchestrator.testing.pool import Shape, read_shape


def test_a_shape_becomes_a_part_of_cluster_yaml() -> None:
    shape = read_shape(
        Shape(nodes=1),
        (),
        {"durability": "memory", "settings": {"raft": {"heartbeat": "20ms"}, "restart": "never"}},
    )

    spec = parse_spec(shape.settings.encode()).spec

    assert (shape.nodes, shape.fresh) == (1, False)
    assert (spec.durability, spec.heartbeat_ms, spec.restart) == ("memory", 20, "never")


def test_equal_options_give_equal_shapes() -> None:
    one = read_shape(Shape(), (), {"settings": {"raft": {"heartbeat": "20ms"}, "cache": {}}})
    other = read_shape(Shape(), (), {"settings": {"cache": {}, "raft": {"heartbeat": "20ms"}}})

    assert one == other
    assert read_shape(Shape(), (), {}) != one


@pytest.mark.parametrize(
    ("arguments", "options", "message"),
    [
        ((5,), {}, "takes only keyword arguments, not 5: for example"),
        ((), {"durabilty": "memory"}, "did you mean durability"),
        ((), {"nodes": 0}, "nodes=0: expected a number from 1"),
        ((), {"nodes": "3"}, "nodes='3': expected a number"),
        ((), {"durability": "none"}, "expected one of os, memory, fsync"),
        ((), {"fresh": 1}, "fresh=1: expected True or False"),
        ((), {"settings": "raft"}, "settings='raft': expected settings of cluster.yaml"),
        ((), {"settings": {"nodes": 5}}, "settings: `nodes` is decided by the fixture"),
    ],
)
def test_invalid_shape_option_is_refused_by_name(
    arguments: tuple[Any, ...], options: dict[str, Any], message: str
) -> None:
    with pytest.raises(UsageError, match=message):
        read_shape(Shape(), arguments, options)


def test_limits_of_the_marker_are_added_to_those_of_the_fixture() -> None:
    limits = {"value": "8MiB", "request": "24MiB"}
    shape = read_shape(Shape(), (), {"settings": {"limits": limits}})
    site = TemporaryCluster(shape=shape.settings)
    try:
        spec = read_spec(site.folder / "cluster.yaml").spec
    finally:
        site.down()

    assert (spec.value_bytes, spec.clients) == (8 * 1024 * 1024, CLIENTS)


@pytest.mark.parametrize("settings", [{}, {"cache": {"max_bytes": "8MiB"}}])
def test_the_job_database_is_that_of_the_shipped_file(settings: dict[str, Any]) -> None:
    spec = parse_spec(read_shape(Shape(), (), {"settings": settings}).settings.encode()).spec
    shipped = parse_spec(example().encode()).spec

    assert spec.never_evict == shipped.never_evict
    assert spec.max_job_percent == shipped.max_job_percent


@pytest.mark.parametrize(
    ("cache", "database"),
    [({}, 15), ({"never_evict": [3, 0]}, 3), ({"never_evict": ["sessions/"]}, None)],
)
def test_the_job_url_follows_the_settings(cache, database, tmp_path, monkeypatch) -> None:
    site = TemporaryCluster(shape=read_shape(Shape(), (), {"settings": {"cache": cache}}).settings)
    monkeypatch.setattr(site, "serve_redis", lambda: "redis://gateway")
    cluster = RaftCluster(site, tmp_path)
    try:
        if database is None:
            with pytest.raises(UsageError, match="no job database: add 15"):
                _ = cluster.job_url
        else:
            assert cluster.job_url == f"redis://gateway/{database}"
    finally:
        site.down()
