"""The metrics for Prometheus, which dashboards and alert rules refer to."""

from unittest.mock import patch

from raftcache.gateway.api import prometheus


def describe_metrics() -> dict[str, dict]:
    """Return the type and the names of the labels of each metric that a gateway can export."""
    # The text format would show the labels only of metrics that have a value.
    with patch.object(prometheus, "generate_latest", lambda registry: list(registry.collect())):
        families = prometheus.exposition(
            {}, is_gateway=True, redis=dict.fromkeys(prometheus._REDIS, 0)
        )
    return {
        family.name: {"type": family.type, "labels": sorted(getattr(family, "_labelnames", ()))}
        for family in families
        if family.name.startswith("raftcache_")
    }
