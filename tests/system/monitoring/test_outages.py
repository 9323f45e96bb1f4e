"""Each stop of writes pages somebody, from the status of the nodes to the rules of Prometheus."""

from itertools import product

import pytest
from prometheus_client.parser import text_string_to_metric_families

from raftcache import alarms
from raftcache.gateway.api.prometheus import exposition
from raftcache.monitoring.health.observations import UNHEARD_MS
from raftcache.monitoring.health.writes import STALLED_MS
from tests.raftcache.monitoring.health.clusters import judged, names, observed

from .promtool import run_promtool

SCRAPE_SECONDS = 15
FULL = {"disk": {"is_full": True, "is_short": True}}
SHORT = {"disk": {"is_short": True}}
STALLED = {"disk": {"write_ms": STALLED_MS}}
LOST_FILES = {"alarms": [alarms.log_deleted(["wal"], "")]}
JOINT = {"voters": names(5), "voters_outgoing": names(3)}
NO_LEADER = {"leader": None}
FULL_CACHE = {"everyone": {"alarms": [alarms.over_quota(alarms.CACHE_IS_FULL)]}}


def unheard(*followers):
    return {"peers": [{"id": name, "contact_ms": UNHEARD_MS} for name in followers]}


def starting(work, **fields):
    return {"n1": {"caught_up": False, "requests_wait_for": work, **fields}}


STOPS = {
    "all disks full": {"everyone": FULL},
    "all disks short": {"everyone": SHORT},
    "all disks stalled": {"everyone": STALLED},
    "followers full": {"n2": FULL, "n3": FULL},
    "followers stalled": {"n2": STALLED, "n3": STALLED},
    "followers without files": {"n2": LOST_FILES, "n3": LOST_FILES},
    "leader and follower stalled": {"n1": STALLED, "n2": STALLED},
    "leader without files": {"n1": LOST_FILES},
    "snapshot of the leader stalled": {"n1": {"disk": {"is_snapshot_stalled": True}}},
    "one full, one down": {"n1": unheard("n3"), "n2": FULL, "n3": "killed"},
    "one full, one cut off": {"n1": unheard("n3"), "n2": FULL, "n3": NO_LEADER},
    "nothing is committed": {"n1": {"commit_wait_ms": UNHEARD_MS}},
    "restored alone": {"n1": {"alarms": [alarms.SOLE_VOTER]}},
    "first entry not committed": starting(None, last_index=51),
    "replay hangs": starting("replay", applied=20),
    "the only disk full": {"count": 1, "n1": FULL},
    "two of four full": {"count": 4, "n2": FULL, "n3": FULL},
    "only learners store": {"count": 5, "everyone": {"voters": names(3)}, "n2": FULL, "n3": FULL},
    "old majority full": {"count": 5, "everyone": JOINT, "n2": FULL, "n3": FULL},
}
HARMLESS = {
    "healthy": {},
    "follower full": {"n2": FULL},
    "followers short": {"n2": SHORT, "n3": SHORT},
    "follower stalled": {"n2": STALLED},
    "leader stalled": {"n1": STALLED},
    "follower down": {"n1": unheard("n3"), "n3": "killed"},
    "follower cut off": {"n1": unheard("n3"), "n3": NO_LEADER},
    "follower cut off and full": {"n1": unheard("n3"), "n3": NO_LEADER | FULL},
    "one full, one hidden from Prometheus": {"n2": FULL, "n3": "unreachable"},
    "two of five full": {"count": 5, "n2": FULL, "n3": FULL},
    "learners full": {"count": 5, "everyone": {"voters": names(3)}, "n4": FULL, "n5": FULL},
    "a minority of each set full": {"count": 5, "everyone": JOINT, "n2": FULL, "n4": FULL},
}
LOADING = [{"step": "loading", "bytes": count} for count in range(1, 20)]
RESTART = [
    *[NO_LEADER] * 2,
    *(starting("replay", applied=0, snapshot_progress=progress) for progress in LOADING),
    *(starting("replay", applied=index) for index in range(20, 30)),
    *(starting("expiry", applied=index) for index in range(30, 40)),
]
PAGES = {
    **{name: ([state] * 8, "WritesStopped") for name, state in STOPS.items()},
    "leaders come and go": ([NO_LEADER, NO_LEADER, {"everyone": STALLED}] * 3, "WritesStopped"),
    "a sync ends now and then": ([*[{"everyone": STALLED}] * 2, {}] * 3, "WritesStopped"),
    "no leader": ([NO_LEADER] * 12, "NoLeader"),
    "two nodes down": ([NO_LEADER | {"n2": "killed", "n3": "killed"}] * 12, "NoLeader"),
    "full cache": ([FULL_CACHE] * 12, "RefusesWrites"),
}
"""The state of the cluster at each scrape, and the only critical alert."""
QUIET = {
    **{name: [state] * 12 for name, state in HARMLESS.items()},
    "failover": [NO_LEADER, NO_LEADER, starting(None, last_index=51), *[{"leader": "n2"}] * 8],
    "restart with much data": [*RESTART, {}],
    "restart of a cache that refuses writes": [*[FULL_CACHE] * 3, *RESTART[:2], *[FULL_CACHE] * 4],
}


def statuses(count=3, **changes):
    return {node.id: node.status for node in observed(count, **changes)}


def gateway(nodes):
    return {"gateway": exposition(nodes, is_gateway=True)}


def standalone(nodes):
    return {name: status and exposition({name: status}) for name, status in nodes.items()}


def both(nodes):
    return gateway(nodes) | standalone(nodes)


def samples(text):
    families = text_string_to_metric_families((text or b"").decode())
    return [one for family in families for one in family.samples if "raftcache" in one.name]


def series_of(states, scrape):
    """Return what Prometheus stores if the cluster has each of these states at one scrape."""
    found = {}
    for step, state in enumerate(states):
        for instance, text in scrape(statuses(**state)).items():
            for name, labels, value, *_ in [("up", {}, int(bool(text))), *samples(text)]:
                pairs = {"job": "raftcache", "instance": instance, **labels}.items()
                selector = ",".join(f'{label}="{content}"' for label, content in pairs)
                found.setdefault(f"{name}{{{selector}}}", ["stale"] * len(states))[step] = value
    return [{"series": key, "values": " ".join(map(str, row))} for key, row in found.items()]


def case(name, states, scrape, expected):
    """Return a test that only these critical alerts fire, and before the states have ended."""
    count = states[0].get("count", 3)
    states = [{"count": count}] * 4 + states
    fired = 'last_over_time(ALERTS{alertstate="firing", severity="critical"}[1h])'
    check = {
        "expr": f"group by (alertname) ({fired})",
        "eval_time": f"{(len(states) - 1) * SCRAPE_SECONDS}s",
        "exp_samples": [
            {"labels": f'{{alertname="RaftCache{alert}"}}', "value": 1} for alert in expected
        ],
    }
    check["expr"] += f" # {name}"  # A failure shows only the expression.
    series = series_of(states, scrape)
    return {"interval": f"{SCRAPE_SECONDS}s", "input_series": series, "promql_expr_test": [check]}


@pytest.mark.slow
@pytest.mark.parametrize("scrape", [gateway, standalone, both])
def test_each_outage_pages_once_and_nothing_else_does(scrape, tmp_path):
    tests = [case(name, states, scrape, [alert]) for name, (states, alert) in PAGES.items()]
    tests += [case(name, states, scrape, []) for name, states in QUIET.items()]

    run_promtool(tests, tmp_path, evaluation_interval=f"{SCRAPE_SECONDS}s")


def stopped(text):
    return [one.value for one in samples(text) if one.name == "raftcache_writes_stopped"]


@pytest.mark.parametrize("state", [*STOPS.values(), *HARMLESS.values(), FULL_CACHE, NO_LEADER])
def test_the_metric_of_a_gateway_agrees_with_the_assessment(state):
    writes = judged(**{"count": 3, **state}, is_local=False).writes

    assert stopped(gateway(statuses(**state))["gateway"]) == [bool(writes)]


def test_a_gateway_that_reaches_no_node_does_not_claim_that_writes_work():
    assert stopped(gateway(dict.fromkeys(names(3)))["gateway"]) == [1]


@pytest.mark.parametrize(("disk", "leader"), list(product([{}, FULL], [{}, NO_LEADER])))
def test_a_standalone_follower_does_not_judge_the_cluster(disk, leader):
    assert stopped(standalone(statuses(n2=disk | leader))["n2"]) == []
