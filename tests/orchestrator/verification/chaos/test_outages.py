"""Times without an acknowledged write, each with the faults that were in force."""

import pytest
from msgspec.structs import replace

from orchestrator.verification.chaos.injection.record import Fault
from orchestrator.verification.chaos.reporting.outages import find_windows, gaps_ms, record_starts
from orchestrator.verification.checker.history import Operation
from raftcache.monitoring.narration.elections import Election
from tests.orchestrator.verification.checker.builders import op


def at(seconds: float) -> Operation:
    return replace(op("c1", "incr 1", 0, 0), return_ns=int(seconds * 1e9))


def kill(number: int, at_s: float, undone_s: float | None = None) -> Fault:
    return Fault(
        number=number,
        line=1,
        action="kill",
        selector="leader",
        planned_ms=0,
        at_ms=at_s * 1000,
        targets=["n2"],
        leader="n2",
        term=4,
        undone_ms=None if undone_s is None else undone_s * 1000,
    )


def won(at_s: float) -> Election:
    return Election(
        began_ms=0, won_ms=at_s * 1000, leader="n1", term=5, before="n2", reason="", votes=[],
        late=[], refusals={}, rivals=[],
    )  # fmt: skip


def test_outage_window_is_attributed_to_the_nearest_fault() -> None:
    times = [10 + k / 50 for k in range(50)] + [11.5 + k / 50 for k in range(50)]
    faults = [kill(1, 10.2, undone_s=10.4), kill(2, 11.0, undone_s=11.4)]

    windows = find_windows(map(at, times), faults, [won(11.25)], began_ms=10_000, ended_ms=12_500)

    assert len(windows) == 1
    window = windows[0]
    assert (window.begin_s, window.end_s, window.ms) == (0.98, 1.5, 520.0)
    assert (window.fault, window.elected_ms) == (2, 250.0)
    assert window.cause == "kill n2 (the leader of term 4)"


def test_outage_window_is_attributed_to_an_addition_until_that_is_complete() -> None:
    times = [10 + k / 50 for k in range(500) if not (150 < k < 175 or 400 < k < 425)]
    added = Fault(
        number=1, line=1, action="add", selector="1", planned_ms=0, at_ms=10_000, targets=["n4"],
        done_ms=15_000,
    )  # fmt: skip

    windows = find_windows(map(at, times), [added], [], began_ms=10_000, ended_ms=20_000)

    assert [window.cause for window in windows] == ["during: add n4", ""]


def test_outage_window_names_all_its_faults_and_the_election_that_ended_it() -> None:
    faults = [replace(kill(1, 10.01), action="pause", leader="n1"), kill(2, 14), kill(3, 15.02)]

    [window] = find_windows(
        [at(15)], faults, [won(11), won(14.3)], began_ms=10_000, ended_ms=15_050
    )

    assert window.cause == "pause n2; then kill n2 (the leader of term 4)"
    assert (window.fault, window.last_election_s) == (1, 4.3)


@pytest.mark.parametrize(("undone_s", "relation"), [(9.9, "after the end of"), (12, "during")])
def test_outage_window_is_attributed_to_a_fault_and_not_to_its_end(undone_s, relation) -> None:
    faults = [replace(kill(1, 2, undone_s), action="isolate", leader="n1"), kill(2, 14)]

    [window] = find_windows([], faults, [], began_ms=10_000, ended_ms=15_000)

    assert window.cause == f"{relation}: isolate n2; then kill n2 (the leader of term 4)"


def test_outage_window_names_earlier_faults_that_are_still_in_force() -> None:
    ended = replace(kill(1, 1, undone_s=2), targets=["n3"], leader="n1")
    slow = replace(kill(2, 3), action="link", words="n1 <-> n3: 9 ms late")
    starting = replace(ended, number=3, at_ms=4_000, undone_ms=6_000, targets=["n1"])
    starting.starting, starting.starting_until_ms = ["n1"], 14_000

    [window] = find_windows(
        [], [ended, slow, starting, kill(4, 10.01)], [], began_ms=10_000, ended_ms=15_000
    )

    assert window.cause.split("; ") == [
        "kill n2 (the leader of term 4)",
        "during: link n1 <-> n3: 9 ms late",
        "n1 was still starting after: kill n1 (the leader of term 4)",
    ]
    assert (window.fault, window.faults) == (4, [4, 2, 3])


@pytest.mark.parametrize(("heard_ms", "until_ms"), [([4_500], 4_500), ([], 9_000)])
def test_killed_node_is_starting_until_it_is_heard_again(heard_ms, until_ms) -> None:
    first, second = kill(1, 1, undone_s=2), kill(2, 1.5, undone_s=3)
    first.processes, second.processes = {"n2": "killed"}, {"n2": "up"}

    def event(at_ms, kind, number, state):
        return {
            "t_ms": at_ms,
            "kind": kind,
            "fault": {"number": number, "processes": {"n2": state}},
        }

    events = [
        *({"t_ms": at_ms, "kind": "ready", "node": "n2"} for at_ms in (0, *heard_ms)),
        event(1_000, "fault", 1, "killed"),
        event(1_500, "fault", 2, "killed"),
        event(2_000, "undone", 1, "killed"),
        event(3_000, "undone", 2, "up"),
    ]

    record_starts([first, second], events, 9_000)

    assert (first.starting, first.until_ms) == ([], 2_000)
    assert (second.starting, second.until_ms) == (["n2"], until_ms)


def test_outage_window_without_a_fault_has_no_cause() -> None:
    times = [10.0, 10.2, 10.7, 10.71, 10.72]

    windows = find_windows(map(at, times), [], [], began_ms=9_990, ended_ms=10_730)

    assert [(window.ms, window.cause, window.fault) for window in windows] == [(500.0, "", None)]


def test_outage_window_far_from_any_fault_is_attributed_to_active_link_faults() -> None:
    lossy = Fault(
        number=1, line=1, action="link", selector="all all", planned_ms=0, at_ms=2_000,
        targets=["n1", "n2"], leader="n1", term=4, words="n1 <-> n2: 10 % lost",
    )  # fmt: skip
    times = [10.0, 10.2, 10.7, 10.71, 10.72]

    [window] = find_windows(map(at, times), [lossy], [won(10.5)], began_ms=9_990, ended_ms=10_730)

    assert (window.cause, window.elected_ms) == ("during: link n1 <-> n2: 10 % lost", 300.0)
    lossy.undone_ms = 5_000
    [window] = find_windows(map(at, times), [lossy], [], began_ms=9_990, ended_ms=10_730)
    assert window.cause == ""


def test_a_load_that_never_came_back_has_a_window_without_an_end() -> None:
    windows = find_windows([at(10.0)], [kill(1, 10.01)], [], began_ms=10_000, ended_ms=15_000)

    assert [(window.begin_s, window.end_s, window.fault) for window in windows] == [(0.0, None, 1)]


def test_a_slow_load_is_not_taken_for_unavailability() -> None:
    times = [10 + k / 2 for k in range(40)]

    assert find_windows(map(at, times), [], [], began_ms=10_000, ended_ms=29_900) == []


def test_gaps_lie_between_acknowledged_writes() -> None:
    operations = [
        op("a", "get -", 10, 11),
        op("a", "set v", 12, 13),
        op("a", "set w", 14, 40, unknown=True),
        op("b", "set x", 51, 90),
        op("b", "set y", 91, 99),
    ]

    gaps = gaps_ms(operations, 10, 95)

    assert gaps == [(10, 13), (13, 90), (90, 95)]
