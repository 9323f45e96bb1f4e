"""A dry run tells long scripts and transactions from other traffic."""

import sqlite3
from contextlib import closing

import pytest

from orchestrator.admin.data.redis_copy.dry_run.call_sizes import check_call_sizes
from orchestrator.admin.data.redis_copy.dry_run.command_check import Statistics
from orchestrator.admin.data.redis_copy.findings import Findings

MANY = 1_000_000


def findings_of(calls, microseconds, reads=0, systems=(), **totals):
    statistics = Statistics(calls, microseconds, {"total_reads_processed": reads, **totals})
    with closing(sqlite3.connect(":memory:")) as scratch:
        findings = Findings(scratch)
        check_call_sizes(statistics, systems, findings)
    return findings


@pytest.mark.parametrize(("command", "limit"), [("EVALSHA", 100), ("EVAL_RO", 100), ("EXEC", 400)])
def test_the_warning_begins_at_the_limit(command, limit):
    def warnings(commands):
        return findings_of({command: 10, "HGET": 10 * commands}, {command: 20_000}).warnings

    assert warnings(limit - 1) == []
    assert f"up to {limit} commands" in warnings(limit)[0]


@pytest.mark.parametrize(
    ("calls", "microseconds", "reads"),
    [
        ({"EVALSHA": 1_000, "GET": MANY}, {"EVALSHA": 47_000}, 0),
        ({"EXEC": 1_000, "GET": MANY}, {"EXEC": 133_000}, 0),
        ({"EVAL": 1, "GET": MANY}, {"EVAL": 250}, 0),
        ({"EVALSHA": 10, "GET": MANY}, {"EVALSHA": 50_000}, MANY),
        (
            {"EVAL": 1} | dict.fromkeys(("TYPE", "STRLEN", "GET", "PTTL", "MEMORY USAGE"), MANY),
            {"EVAL": 5_000},
            0,
        ),
    ],
    ids=["locks", "heartbeats", "first call", "single commands", "earlier dry run"],
)
def test_other_commands_are_not_counted(calls, microseconds, reads):
    findings = findings_of(calls, microseconds, reads)
    assert findings.warnings == findings.unchecked == []


def test_large_values_and_short_connections_hide_no_long_script():
    findings = findings_of(
        {"EVALSHA": 100, "HGET": 60_000, "SET": MANY},
        {"EVALSHA": 83_000},
        reads=4 * MANY,
        total_connections_received=MANY,
        total_net_input_bytes=40_000 * MANY,
    )
    assert len(findings.warnings) == 1


@pytest.mark.parametrize(("microseconds", "is_slow"), [(170_000, False), (2_000_000, True)])
def test_ordinary_scripts_of_bullmq_beside_pipelines_stay_unchecked(microseconds, is_slow):
    calls = {"EVALSHA": 1_000, "GET": MANY}
    findings = findings_of(calls, {"EVALSHA": microseconds}, systems=["BullMQ"])
    assert (len(findings.warnings), len(findings.unchecked)) == (is_slow, not is_slow)
