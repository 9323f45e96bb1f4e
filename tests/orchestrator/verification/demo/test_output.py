"""The output of the demo."""

import sys
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import msgspec
import pytest

from orchestrator.verification.chaos.injection.record import Fault
from orchestrator.verification.demo.demo import SCENARIO, DemoPrinter


def printed(capsys: pytest.CaptureFixture[str], *, explain: bool = False) -> list[str]:
    """Return the lines of a demo whose leader is killed after 2 s and started again after 4 s."""
    printer = DemoPrinter(lambda text, _colour: text, explain=explain)
    printer.begin(SCENARIO, 1)
    start_ms = printer.printed[0].at_ms + 1_500
    printer.print_until(start_ms - 1)
    printer.load_started(start_ms)
    kill = Fault(
        number=1, line=0, action="kill", selector="leader", planned_ms=2_000,
        at_ms=start_ms + 2_000, targets=["n2"], leader="n2", term=1,
    )  # fmt: skip
    printer.event({"t_ms": kill.at_ms, "kind": "fault", "fault": msgspec.to_builtins(kill)})
    printer.fault(kill)
    elected = {"kind": "role", "role": "leader", "node": "n3", "term": 2, "votes": ["n3", "n1"]}
    printer.event({"t_ms": kill.at_ms + 43, **elected})
    printer.event({"t_ms": start_ms + 7, "kind": "ready", "node": "n1"})  # It arrives late.
    kill.undone_ms = start_ms + 4_000
    printer.fault(kill)
    printer.event({"t_ms": kill.undone_ms, "kind": "undone", "fault": msgspec.to_builtins(kill)})
    printer.print_until(kill.undone_ms)
    return capsys.readouterr().out.splitlines()


def test_all_lines_have_one_clock_and_the_election_is_timed_from_the_kill(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert printed(capsys)[-6:] == [
        "           3 nodes start",
        "  0.000 s  4 clients read and write; all replies are recorded",
        "  0.007 s  n1 is ready",
        "  2.000 s  kill n2, the leader of term 1",
        "  2.043 s  n3 leads in term 2, by the votes of n1 and n3, 43 ms after the kill",
        "  4.000 s  n2 is started again",
    ]


def test_a_closed_pipe_ends_the_run_in_the_main_thread_only(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The events are printed by a thread that has to record them, too."""

    def write(_text: str) -> int:
        raise BrokenPipeError

    monkeypatch.setattr(sys, "stdout", SimpleNamespace(write=write))
    printer = DemoPrinter(lambda text, _colour: text)

    with ThreadPoolExecutor(1) as pool:
        pool.submit(printer.say, "from a thread").result()
    with pytest.raises(BrokenPipeError):
        printer.say("from the main thread")


def test_rules_are_printed_when_asked_for(capsys: pytest.CaptureFixture[str]) -> None:
    assert not any("§5.2" in line for line in printed(capsys))
    lines = printed(capsys, explain=True)
    assert any("§5.2" in line for line in lines)
    assert max(map(len, lines)) < 80


def test_a_repeated_answer_is_printed_once_for_each_election():
    printer = DemoPrinter(lambda text, _colour: text, lines=False)
    granted = {"t_ms": 1, "kind": "vote_granted", "candidate": "n2", "pre_vote": True}

    for term in (1, 2):
        for node in ("n1", "n1", "n3", "n1", "n3"):
            printer.event({**granted, "node": node, "term": term})

    once = ["n1 grants n2 a pre-vote", "n3 grants n2 a pre-vote"]
    assert [line.text for line in printer.printed] == once * 2
