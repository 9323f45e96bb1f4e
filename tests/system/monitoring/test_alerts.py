"""Exactly the right alerts fire in each situation, with a gateway and with standalone nodes."""

import json
import re

import pytest
import yaml

from raftcache.gateway.api.prometheus import exposition

from .promtool import RULES, run_promtool

NODES = ("n1", "n2", "n3")
HEALTHY = {
    "up": "1x30",
    "has_leader": "1x30",
    "alarms": "0x30",
    "over_quota": "0x30",
    "cache_almost_full": "0x30",
    "jobs_almost_full": "0x30",
    "job_bytes": "0x30",
    "job_limit_bytes": "50x30",
    "elections_total": "1x30",
    "evictable_bytes": "0x30",
    "evicted_keys_total": "0x30",
    "data_bytes": "80x30",
    "data_limit_bytes": "100x30",
    "follower_lag_entries,follower=n3": "3x30",
    "follower_contact_seconds,follower=n3": "0.05x30",
    "fsync_duration_seconds_bucket,le=0.1": "0+60x30",
    "fsync_duration_seconds_bucket,le=0.25": "0+60x30",
    "fsync_duration_seconds_bucket,le=+Inf": "0+60x30",
    "failed_proposals_total": "0x30",
}
"""The metrics of a node for half an hour, in the notation of promtool."""
FULL = {"data_bytes": "100x30"}
SILENT = {"follower_contact_seconds,follower=n3": "0+60x30"}
ENDS, GOES_DOWN, NEVER = "1x4 stale", "1x4 0x25", "0x30"
CHANGES = {
    "healthy": ({}, []),
    "full, evicts": (FULL | {"evicted_keys_total": "0+9x30"}, []),
    "full, can evict": (FULL | {"evictable_bytes": "20x30"}, []),
    "almost full": (FULL | {"evictable_bytes": "19x30"}, ["MemoryAlmostFull"]),
    "almost full, evicts the rest": (
        FULL | {"alarms": "1x30", "cache_almost_full": "1x30", "evicted_keys_total": "0+9x30"},
        ["MemoryAlmostFull"],
    ),
    "refuses writes": (
        FULL | {"alarms": "1x30", "over_quota": "1x30"},
        ["MemoryAlmostFull", "RefusesWrites"],
    ),
    "jobs at 80%": ({"job_bytes": "40x30"}, []),
    "jobs almost full": (
        {"job_bytes": "41x30", "alarms": "1x30", "jobs_almost_full": "1x30"},
        ["JobMemoryAlmostFull"],
    ),
    "jobs displace other keys": (
        {"job_bytes": "81x30", "job_limit_bytes": "100x30", "evicted_keys_total": "0+9x30"},
        ["JobMemoryAlmostFull"],
    ),
    "backlog at its limit": ({"backlog_unserved_seconds,key=celery": "600x30"}, []),
    "backlog not served": ({"backlog_unserved_seconds,key=celery": "601x30"}, ["BacklogNotServed"]),
    "group at its limit": ({"group_unserved_seconds,key=a,group=b": "600x30"}, []),
    "group not served": ({"group_unserved_seconds,key=a,group=b": "601x30"}, ["BacklogNotServed"]),
    "backup at its limit": ({"backup_age_seconds": "90000x30"}, []),
    "backup too old": ({"backup_age_seconds": "90001x30"}, ["BackupTooOld"]),
    "alarm": ({"alarms": "1x30"}, ["NodeAlarm"]),
    "two alarms": ({"alarms": "2x30", "over_quota": "1x30"}, ["NodeAlarm", "RefusesWrites"]),
    "writes stopped": ({"writes_stopped": "1x30"}, ["WritesStopped"]),
    "no leader": ({"has_leader": "0x30"}, ["NoLeader"]),
    "elections": ({"elections_total": "0+1x30"}, ["FrequentElections"]),
    "lag": ({"follower_lag_entries,follower=n3": "20000x30"}, ["FollowerBehind"]),
    "partition": (SILENT, ["NodeUnreachable"]),
    "slow disk": ({"fsync_duration_seconds_bucket,le=0.1": "0x30"}, ["SlowDisk"]),
    "failures": ({"failed_proposals_total": "0+60x30"}, ["FailedWrites"]),
}


def target(instance, up, nodes, *, job="raftcache"):
    """Return the series of a target that shows these nodes with their metrics."""
    place = f'job="{job}",instance="{instance}"'
    found = {f"up{{{place}}}": up}
    if instance.startswith("gateway") and nodes:
        found[f"raftcache_gateway_info{{{place}}}"] = up.replace(GOES_DOWN, ENDS)
    for node, metrics in nodes.items():
        for metric, values in metrics.items():
            name, *labels = (re.sub("=(.*)", r'="\1"', part) for part in metric.split(","))
            found[f'raftcache_{name}{{{",".join([place, *labels])},node="{node}"}}'] = values
    return found


def gateway(metrics, *, down=()):
    nodes = {node: {"up": GOES_DOWN} if node in down else metrics for node in NODES}
    return target("gateway", "1x30", nodes)


def ended(instance, nodes, **options):
    return target(instance, GOES_DOWN, {node: {"up": ENDS} for node in nodes}, **options)


def standalone(metrics, *, down=(), **options):
    found = {}
    for node in NODES:
        running = target(node, "1x30", {node: metrics}, **options)
        found |= ended(node, [node], **options) if node in down else running
    return found


def both(metrics, **options):
    return gateway(metrics, **options) | standalone(metrics, **options)


def situations():
    """Yield the name, the series and the expected alerts of each situation."""
    for kind in (gateway, standalone, both):
        name = kind.__name__
        for change, (metrics, alerts) in CHANGES.items() if kind is not both else ():
            yield f"{name}: {change}", kind(HEALTHY | metrics), alerts
        yield f"{name}: one down", kind(HEALTHY | SILENT, down=["n3"]), ["NodeDown"]
        yield f"{name}: all down", kind(HEALTHY, down=NODES), ["NodeDown", "NoLeader"]
    two = target("n1", "1x30", {"n1": HEALTHY}) | target("n2", "1x30", {"n2": HEALTHY})
    ages = {"n1": "60x30", "n2": "90001x30"}
    backups = {node: HEALTHY | {"backup_age_seconds": age} for node, age in ages.items()}
    yield "a node has missed the last backup", target("gateway", "1x30", backups), []
    yield "gateway down", ended("gateway", NODES), ["GatewayDown"]
    yield "gateway of one node down", ended("gateway", ["n1"]), ["GatewayDown"]
    yield "gateway of a release without its metric down", ended("old", NODES), ["GatewayDown"]
    yield "gateway never up", target("gateway", NEVER, {}), ["GatewayDown"]
    yield "one of two gateways down", gateway(HEALTHY) | ended("gateway2", NODES), ["GatewayDown"]
    yield "gateway beside nodes down", two | ended("gateway", NODES), ["GatewayDown"]
    yield "the only node down", ended("n1", ["n1"]), ["NodeDown", "NoLeader"]
    yield "node never up", two | target("n3", NEVER, {}), ["NodeDown"]
    yield "node of another job down", standalone(HEALTHY, down=["n3"], job="cache"), ["NodeDown"]
    yield "other program down", two | target("web", GOES_DOWN, {}, job="web"), []


@pytest.mark.slow
def test_exactly_the_expected_alerts_fire(tmp_path):
    tests = [
        {
            "name": name,
            "interval": "1m",
            "input_series": [{"series": key, "values": text} for key, text in series.items()],
            "promql_expr_test": [
                {
                    "expr": 'group by (alertname) (ALERTS{alertstate="firing"})',
                    "eval_time": "25m",
                    "exp_samples": [
                        {"labels": f'{{alertname="RaftCache{alert}"}}', "value": 1}
                        for alert in alerts
                    ],
                }
            ],
        }
        for name, series, alerts in situations()
    ]
    run_promtool(tests, tmp_path)


@pytest.mark.slow
def test_the_alert_for_a_consumer_group_has_its_figures(tmp_path):
    labels = {"job": "raftcache", "database": "0", "key": 'a"b', "group": "billing"}
    selector = ",".join(f"{name}={json.dumps(value)}" for name, value in labels.items())
    values = {"unserved_seconds": 660, "lag": 300, "pending": 7, "consumers": 2}
    groups = yaml.safe_load(RULES.read_text())["groups"]
    [rule] = [rule for each in groups for rule in each["rules"] if "_group_" in rule["expr"]]
    texts = {
        "summary": 'The consumer group billing of a"b in database 0 took or acknowledged no entry '
        "for 11m 0s.",
        "description": "Lag: 300, pending entries: 7, consumers: 2.",
    }
    alert = {"exp_labels": labels | rule["labels"], "exp_annotations": rule["annotations"] | texts}
    series = [
        {"series": f"raftcache_group_{name}{{{selector}}}", "values": f"{value}x5"}
        for name, value in values.items()
    ]
    check = {"eval_time": "3m", "alertname": rule["alert"], "exp_alerts": [alert]}

    run_promtool([{"interval": "1m", "input_series": series, "alert_rule_test": [check]}], tmp_path)


def test_every_alert_is_tested():
    defined = re.findall(r"alert: RaftCache(\w+)", RULES.read_text())

    assert {alert for _, _, alerts in situations() for alert in alerts} == set(defined)


@pytest.mark.parametrize("is_gateway", [True, False])
def test_every_metric_of_the_alerts_is_exposed(is_gateway):
    used = set(re.findall(r"raftcache_[a-z_]+", RULES.read_text()))

    exposed = re.findall(r"# TYPE (\w+)", exposition({}, is_gateway=is_gateway).decode())

    missing = {name for name in used if name.removesuffix("_bucket") not in exposed}
    assert missing == (set() if is_gateway else {"raftcache_gateway_info"})
