"""Alarms and crashes are logged once, and a gateway finds them in the logs after its restart."""

import asyncio
import logging
import time
from unittest.mock import Mock

import pytest

from raftcache.alarms import Alarm, over_quota
from raftcache.common.formats.incidents import injected_line, present_stamp
from raftcache.gateway.live.incidents import KEPT_MAX, KEPT_MS, Incidents
from raftcache.gateway.settings import NodeAddress
from raftcache.node.monitoring.alarm_log import AlarmLog
from raftcache.status import Status

STAMP = "2020-01-31 23:59:59,000"
CRASH = "WARN exited: n1 (terminated by SIGSEGV (core dumped); not expected)"
SPAWN = "INFO spawned: 'n1' with pid 7"
MEMORY_PROBLEMS = {
    Alarm.OVER_QUOTA: "the memory for jobs is full",
    Alarm.CACHE_ALMOST_FULL: "the cache is almost full",
    Alarm.JOBS_ALMOST_FULL: "the memory for jobs is almost full",
    Alarm.WORKERS_WAIT: "workers wait for memory",
}


@pytest.fixture
def logs(tmp_path, caplog):
    """The folder into which the node n1 and the gateway write their alarms."""
    handlers = {
        logging.getLogger(f"raftcache.{logger}"): logging.FileHandler(tmp_path / f"{name}.log")
        for logger, name in (("node", "n1"), ("gateway", "gateway"))
    }
    for logger, handler in handlers.items():
        caplog.set_level("INFO", logger.name)
        handler.setFormatter(logging.Formatter("%(asctime)s %(levelname)s %(message)s"))
        logger.addHandler(handler)
    yield tmp_path
    for logger, handler in handlers.items():
        logger.removeHandler(handler)
        handler.close()


def write(path, *lines):
    path.write_text("".join(f"{STAMP} {line}\n" for line in lines))


def listed(logs, *samples):
    """Return the incidents that a new gateway lists after these samples.

    Without ``logs``, the gateway cannot read the nodes' logs, as if it ran on another host.
    """
    nodes = [
        NodeAddress(name, "", log=str(logs / f"{name}.log") if logs else "")
        for name in ("n1", "n2")
    ]
    incidents = Incidents(Mock(nodes=nodes))

    async def run():
        for sample in samples:
            await incidents.on_sample(sample)
        await incidents.read_logs()

    asyncio.run(run())
    return [line.text for line in incidents.lines()]


def start_and_end(code):
    if problem := MEMORY_PROBLEMS.get(code):
        return ["alarm started on n1: why", f"alarm ended on n1: {problem}"]
    return [f"alarm started on n1: {code}: why", f"alarm ended on n1: {code}"]


@pytest.mark.parametrize("code", Alarm)
def test_an_alarm_that_its_node_logs_is_listed_once(logs, code):
    log = AlarmLog("n1")
    log.update([f"{code}: why"])
    log.update([f"{code}: with other numbers"])
    active = {"n1": Status(alarms=[f"{code}: why"])}
    assert listed(logs, active, active) == start_and_end(code)[:1]

    log.update([])
    log.update([])

    assert listed(logs) == start_and_end(code)


@pytest.mark.parametrize("code", Alarm)
def test_the_gateway_logs_an_alarm_that_no_node_logs(logs, code):
    samples = [{"n1": Status(alarms=[f"{code}: why"])}] * 2 + [{"n1": Status()}] * 2

    assert listed(logs, *samples) == start_and_end(code)
    assert listed(logs) == start_and_end(code), "after a restart of the gateway"
    assert listed(None, *samples[1:3]) == start_and_end(code), "for nodes on other hosts"


def test_a_full_cache_is_listed_in_words(logs):
    log = AlarmLog("n1")
    log.update([over_quota("the cache is full. Delete keys")])
    log.update([])

    assert listed(logs) == [
        "alarm started on n1: writes are refused, because the cache is full. Delete keys",
        "alarm ended on n1: the cache is full",
    ]


def test_an_alarm_that_compares_nodes_is_logged_at_the_first_sample(logs):
    protected = {"n1": [], "n2": ["jobs/"]}
    sample = {name: Status(settings={"never_evict": keys}) for name, keys in protected.items()}

    [text] = listed(logs, sample)

    assert text.startswith("alarm started on n1: never_evict_differs")


def test_an_alarm_ends_when_its_node_answers_without_it_after_a_restart(logs):
    start, end = start_and_end(Alarm.NO_SPACE)
    write(logs / "n1.log.1", f"WARNING {start}")

    assert listed(logs, {}, {}, {"n1": Status()}) == [start]
    assert listed(logs, {"n1": Status()}, {"n1": Status()}) == [start, end]


def test_the_same_alarm_on_several_nodes_is_listed_once(logs):
    for name in ("n1", "n2"):
        write(
            logs / f"{name}.log",
            f"INFO alarm ended on {name}: over_quota",
            f"INFO alarm ended on {name}: cache_almost_full",
        )

    assert listed(logs) == [
        "alarm ended on n1 and n2: over_quota",
        "alarm ended on n1 and n2: cache_almost_full",
    ]


@pytest.mark.parametrize(
    ("end", "text"),
    [
        (CRASH, "n1 has crashed (terminated by SIGSEGV)"),
        ("INFO exited: n1 (exit status 74; expected)", "n1 has crashed (exit status 74)"),
        ("INFO exited: n1 (exit status 78; expected)", "n1 has refused to start (exit status 78)"),
        ("WARN stopped: n1 (terminated by SIGKILL)", "n1 was killed by a command"),
        ("WARN exited: n1 (exit status 0; not expected)", None),
        ("WARN exited: n1 (terminated by SIGTERM; not expected)", None),
    ],
)
def test_each_end_of_a_process_is_listed_unless_it_was_orderly(logs, end, text):
    write(logs / "supervisord.log", SPAWN, end, SPAWN)

    assert listed(logs) == ([text, "n1 was started again"] if text else [])


def test_crashes_that_no_supervisor_has_logged_are_noticed_at_the_next_start(logs):
    write(logs / "supervisord.log", SPAWN, SPAWN)
    samples = [{"n1": Status(uptime_ms=uptime_ms)} for uptime_ms in (9, 9, 8)]

    assert listed(logs) == ["n1 starts after a crash of supervisord or the host"]
    assert listed(None, *samples) == ["n1 has restarted after a stop or a crash"]


def test_frequent_alarms_are_bounded_and_do_not_displace_a_crash(logs):
    write(logs / "supervisord.log", CRASH)
    write(logs / "n1.log", *[f"INFO {text}" for text in start_and_end("slow_disk")] * 1_000)

    assert len(listed(logs)) == KEPT_MAX + 1


def test_frequent_kills_do_not_displace_a_crash_in_the_same_log(logs):
    kill = "WARN stopped: n1 (terminated by SIGKILL)"
    write(logs / "supervisord.log", CRASH, *[SPAWN, kill] * KEPT_MAX)

    assert listed(logs)[0] == "n1 has crashed (terminated by SIGSEGV)"


def test_injected_faults_are_listed_for_an_hour_beside_many_crashes(tmp_path):
    pause = injected_line("paused", ["n1"], "was paused by a command")
    old = STAMP + pause[len(STAMP) :]
    kill = f"{present_stamp()} WARN stopped: n1 (terminated by SIGKILL)\n"
    (tmp_path / "supervisord.log").write_text(
        old + pause + kill + f"{STAMP} {CRASH}\n" * KEPT_MAX * 2
    )

    texts = listed(tmp_path)

    assert set(texts[-2:]) == {"n1 was paused by a command", "n1 was killed by a command"}
    assert sum("paused" in text for text in texts) == 1


def test_the_listed_events_of_the_last_hour_are_kept():
    incidents = Incidents(Mock())
    now_ms = time.monotonic() * 1_000
    recent = {"t_ms": now_ms - KEPT_MS + 60_000, "kind": "election"}

    incidents.keep([{**recent, "t_ms": now_ms - KEPT_MS - 1}, recent, {**recent, "kind": "state"}])

    assert incidents.events() == [recent]
