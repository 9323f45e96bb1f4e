"""The rules of `chaos play` that need no cluster."""

from unittest.mock import Mock

import pytest

from orchestrator.errors import BadConfiguration
from orchestrator.verification.chaos.injection.record import Fault
from orchestrator.verification.chaos.load import recording
from orchestrator.verification.chaos.load.memory import estimate_bytes
from orchestrator.verification.chaos.parser import parse_scenario, read_scenario
from orchestrator.verification.chaos.play.admission import (
    drop_limits,
    warn_of_evictions,
    why_load_does_not_fit,
    why_memory_is_lost,
    why_temporary,
)
from orchestrator.verification.chaos.play.pace import (
    describe_next,
    find_next,
    stretch,
    without_sleeps,
)
from orchestrator.verification.chaos.reporting.event_log import SPARSE_EVENTS_MAX, EventLog
from orchestrator.verification.chaos.reporting.outages import longest_gap_ms
from orchestrator.verification.chaos.scenario import SHIPPED, Limits, Load, Scenario, plan, shipped
from raftcache.operations import REDIS_PREFIXES
from raftcache.status import Sizes, Status

ALL_LIMITS = dict.fromkeys(Limits.__struct_fields__, 0)


def planned(steps):
    return plan(parse_scenario(f"steps: [{steps}]".encode()), 1)


def test_shipped_scenarios_that_need_a_temporary_cluster():
    refused = {name for name in shipped() if why_temporary(read_scenario(SHIPPED / f"{name}.yaml"))}

    assert refused == {"damaged-disks", "redis-jobs", "replace-every-node", "work-queue"}


@pytest.mark.parametrize(
    ("steps", "is_lost"),
    [
        ("{at: 1s, kill: leader}, {at: 2s, pause: all}, {at: 3s, isolate: all}", False),
        ("{every: 2s, kill: leader, for: 2s, when: ready}", False),
        ("{every: 2s, restart: one, when: ready}", False),
        ("{at: 1s, kill: n1}, {at: 2s, start: down}, {at: 3s, kill: n2, when: ready}", False),
        ("{every: 2s, kill: leader, for: 2001ms, when: ready}", True),
        ("{every: 9s, kill: leader, for: 1s}", True),
        ("{at: 1s, kill: n1}, {at: 9s, stop: n2, when: ready}", True),
        ("{at: 1s, kill: 'leader,n1'}", True),
        ("{at: 1s, stop: followers}", True),
        ("{at: 1s, restart: majority}", True),
    ],
)
def test_faults_that_could_lose_three_nodes_in_memory(steps, is_lost):
    assert bool(why_memory_is_lost(planned(steps), ["n1", "n2", "n3"], spare=1)) == is_lost


@pytest.mark.parametrize(
    ("clients", "is_stepped", "is_slow", "kept", "warning"),
    [
        (1, False, False, Limits(**ALL_LIMITS), ""),
        (0, False, False, Limits(max_elections=0, max_skipped_steps=0), "without a load"),
        (
            1,
            True,
            False,
            Limits(max_skipped_steps=0),
            "max_unavailable are not checked with --step",
        ),
        (1, False, True, Limits(max_skipped_steps=0), "not checked in slow motion"),
    ],
)
def test_limits_that_a_play_can_not_judge_are_left_out(clients, is_stepped, is_slow, kept, warning):
    scenario = Scenario(name="talk", load=Load(clients=clients), expect=Limits(**ALL_LIMITS))

    played, warnings = drop_limits(scenario, is_stepped=is_stepped, is_slow=is_slow)

    assert played.expect == kept
    assert [warning in text for text in warnings] == [True] * bool(warning)


@pytest.mark.parametrize(
    ("needed", "free", "evictable", "outcome"),
    [
        (10, 20, 0, "silent"),
        (600, 650, 0, "silent"),
        (10, 0, 20, "evicts"),
        (10, 15, 500, "evicts"),
        (10, 0, 0, "your writes could fail"),
        (10, 15, 0, "your writes could fail"),
        (10, 0, 15, "your writes could fail"),
        (10, -30, 40, "your writes could fail"),
        (60, 0, 1_000, "has no room"),
    ],
)
def test_a_load_that_takes_memory_from_the_user(needed, free, evictable, outcome):
    status = Status(sizes=Sizes(bytes=1_000 - free, bytes_max=1_000, evictable_bytes=evictable))

    refusal = why_load_does_not_fit(Load(), needed, "", status)

    assert outcome in (refusal or ("evicts" if warn_of_evictions(needed, status) else "silent"))


@pytest.mark.parametrize(("database", "is_refused"), [(0, True), (15, False)])
def test_a_redis_load_does_not_take_the_last_memory_of_the_jobs(database, is_refused):
    sizes = Sizes(bytes=500, bytes_max=1_000, job_bytes=490, job_bytes_max=500)
    status = Status(sizes=sizes, settings={"never_evict": [REDIS_PREFIXES[database].decode()]})

    assert bool(why_load_does_not_fit(Load(protocol="redis"), 10, "redis://", status)) == is_refused


@pytest.mark.parametrize(
    ("mix", "is_stepped", "values"),
    [
        ("incr: 1", False, 0),
        ("get: 1, set: 1, cas: 1", False, 10),
        ("set: 1", True, 20),
        ("set: 1, ttl: 1", False, 20),
        ("hash: 1", False, 60),
        ("list: 1", False, 80),
    ],
)
def test_the_memory_of_a_load_depends_on_its_mix(mix, is_stepped, values):
    text = f"load: {{protocol: redis, keys: 10, value: 1MiB, mix: {{{mix}}}}}\nsteps: []"

    assert estimate_bytes(parse_scenario(text.encode()), is_stepped=is_stepped) // 2**20 == values


def test_a_scenario_without_a_size_takes_the_running_nodes():
    members = ["n2", "n7"]

    assert parse_scenario(b"steps: [{at: 1s, kill: n7}]", members=members).nodes == 2
    assert parse_scenario(b"cluster: {nodes: 3}\nsteps: []", members=members).nodes == 3
    with pytest.raises(BadConfiguration, match="no node is called 'n1'"):
        parse_scenario(b"steps: [{at: 1s, kill: n1}]", members=members)


@pytest.mark.parametrize("name", shipped())
def test_a_shipped_scenario_takes_every_cluster_that_its_steps_allow(name):
    file = SHIPPED / f"{name}.yaml"
    if why_temporary(scenario := read_scenario(file)):
        return
    least = scenario.min_nodes or 1

    for size in (least - 1, least, least + 1, 9):
        played = read_scenario(file, members=[f"n{k}" for k in range(1, size + 1)])
        assert played.nodes == (size if size >= least else scenario.nodes)


def test_the_smallest_cluster_is_not_larger_than_that_of_a_run():
    assert parse_scenario(b"min_nodes: 5\nsteps: []").nodes == 5
    with pytest.raises(BadConfiguration, match="min_nodes: must not exceed"):
        parse_scenario(b"min_nodes: 5\ncluster: {nodes: 3}\nsteps: []")


@pytest.mark.parametrize("caption", ["''", "x" * 201, r'"\e[2J"', r'"\x9b2J"', "[a]"])
def test_a_caption_is_short_text(caption):
    assert planned(f"{{at: 1s, kill: n1, say: {'x' * 200}}}")
    with pytest.raises(BadConfiguration):
        planned(f"{{at: 1s, kill: n1, say: {caption}}}")


def test_slow_motion_adds_time_after_each_fault_and_keeps_overlaps():
    steps = planned("{at: 1s, kill: n1, for: 3s}, {at: 2s, pause: n2}, {at: 5s, resume: n2}")

    slow, end_ms = stretch(steps, 6_000, 10_000)

    times = [(due.at_ms, due.step.for_ms) for due in slow]
    assert (times, end_ms) == ([(1_000, 23_000), (12_000, None), (25_000, None)], 26_000)
    assert stretch(steps, 6_000, 0) == (steps, 6_000)


def test_slow_motion_lengthens_the_sleep_after_faults_so_that_they_end_before_it():
    steps = planned("{kill: n1, for: 1s}, {pause: n2}, {sleep: 2s}, {sleep: 1s}")

    slow, end_ms = stretch(steps, 6_000, 10_000)

    assert [due.step.for_ms or due.step.sleep_ms for due in slow] == [21_000, 0, 22_000, 1_000]
    assert end_ms == 26_000


def test_a_presenter_sees_only_the_captions_of_sleeps():
    steps = without_sleeps(planned("{sleep: 1s}, {sleep: 1s, say: Look}, {kill: n1}"))

    assert list(map(describe_next, steps)) == ["continue", "kill n1"]
    assert not any(due.step.sleep_ms for due in steps)


@pytest.mark.parametrize(
    ("length", "is_blocked", "expected"),
    [("1s", False, "undo kill n1"), ("2s", False, "pause n2"), ("2s", True, "undo kill n1")],
)
def test_the_order_of_steps_and_undoings(length, is_blocked, expected):
    steps = planned(f"{{at: 0s, kill: n1, for: {length}}}, {{at: 1s, pause: n2, when: ready}}")
    kill = Fault(
        number=1, line=1, action="kill", selector="n1", targets=["n1"], planned_ms=0, at_ms=0
    )

    assert describe_next(find_next(steps, [kill], is_blocked=is_blocked)) == expected


def test_a_pause_of_the_recording_keeps_its_longest_outage_in_bounded_memory(monkeypatch):
    writes_s = [*range(1, 100), *range(130, 1_000, 2)]
    monkeypatch.setattr(recording, "time", Mock(monotonic=Mock(side_effect=[0, *writes_s])))
    recorder = recording.HistoryRecorder()
    recorder.pause()
    for _ in writes_s:
        recorder.note_unrecorded_write()

    assert len(recorder.unrecorded_ms) == 3
    assert longest_gap_ms([], 0, 1_000_000, recorder.unrecorded_ms) == 31_000


def test_a_write_that_outlasts_the_pause_is_no_outage():
    recorder = recording.HistoryRecorder()
    recorder.pause()
    recorder.resume()

    recorder.note_unrecorded_write()

    assert len(recorder.unrecorded_ms) == 1


@pytest.mark.parametrize(("terms", "kept"), [([1] * 50, 1), (range(1_100), SPARSE_EVENTS_MAX)])
def test_events_during_a_long_wait_are_bounded(terms, kept):
    log = EventLog()
    with log.sparse():
        for term in terms:
            log._receive({"t_ms": 1, "node": "n1", "kind": "commit", "term": term, "index": 1})
    log.stop()

    assert len(log.events) == kept
